<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Exception as CoatcheckException;

/** A transport that knows which parameters its daemon accepts. Any other gets only those of 0.2. */
interface VersionedTransportInterface extends TransportInterface
{
    /**
     * Returns the minor version of the daemon's protocol. It costs a round trip only if the transport
     * is not connected.
     *
     * @throws CoatcheckException if the daemon cannot be reached
     */
    public function minorVersion(): int;
}
