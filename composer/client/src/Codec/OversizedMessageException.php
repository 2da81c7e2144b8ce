<?php

declare(strict_types=1);

namespace Coatcheck\Client\Codec;

/**
 * Decoding the message would exceed memory_limit. The connection is still usable.
 *
 * @internal
 */
final class OversizedMessageException extends MalformedMessageException
{
}
