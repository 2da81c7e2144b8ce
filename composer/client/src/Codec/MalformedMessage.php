<?php

declare(strict_types=1);

namespace Coatcheck\Client\Codec;

/** @internal the stream transport turns it into a ProtocolException */
class MalformedMessage extends \RuntimeException
{
}
