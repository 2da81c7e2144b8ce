<?php

declare(strict_types=1);

namespace Coatcheck\Client\Exception;

/**
 * A failed request. Each kind of failure has its own class.
 */
interface RequestFailed extends CoatcheckException
{
    /**
     * The daemon's reason in one word, such as superseded, not_holder or wait_timeout; empty if it
     * gave none.
     */
    public function reason(): string;

    /** @return array<string, mixed> the details of the error; docs/reference/protocol.md lists the fields */
    public function details(): array;

    /**
     * True when the daemon may have carried out the request: it was sent and no answer came. A
     * request with a token (locks, session writes) can then be sent again with the same token.
     */
    public function outcomeIsUnknown(): bool;
}
