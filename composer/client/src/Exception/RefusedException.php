<?php

declare(strict_types=1);

namespace Coatcheck\Client\Exception;

/**
 * The request is valid, but the current state does not allow it. Nothing was changed. reason() is
 * one of the reasons in docs/reference/protocol.md.
 */
final class RefusedException extends \Coatcheck\RefusedException implements RequestFailed
{
    use Failure;
}
