<?php

declare(strict_types=1);

namespace Coatcheck\Client\Codec;

/**
 * The input is not valid MessagePack. Reported to callers as a ProtocolException.
 *
 * @internal
 */
class MalformedMessageException extends \RuntimeException
{
}
