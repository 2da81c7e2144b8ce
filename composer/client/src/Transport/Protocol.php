<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Exception as CoatcheckException;

/**
 * The minor versions of the protocol. A daemon rejects parameters that are newer than itself.
 *
 * @internal
 */
final class Protocol
{
    /** The parameters and methods that release 0.2 has added. */
    public const SINCE_0_2 = 1;

    /** Those that release 0.3 has added. */
    public const SINCE_0_3 = 2;

    /** @throws CoatcheckException if the daemon cannot be reached */
    public static function supports(TransportInterface $transport, int $minorVersion): bool
    {
        return $transport instanceof VersionedTransportInterface && $transport->minorVersion() >= $minorVersion;
    }
}
