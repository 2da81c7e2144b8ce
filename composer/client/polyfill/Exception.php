<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * A failed request. Failures without their own class, such as a fault of the daemon, use this one.
 *
 * Where the extension is loaded it defines the classes of this directory, and these files are never
 * read.
 */
class Exception extends \RuntimeException
{
    /** The daemon's reason in one word, such as superseded, not_holder or wait_timeout. */
    public string $reason = '';

    /** @var array<string, mixed> the details of the error; docs/reference/protocol.md lists the fields */
    public array $details = [];
}
