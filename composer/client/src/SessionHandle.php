<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * A handle identifies a session in warnings, logs and listings without revealing any part of its
 * ID. The daemon and the extension compute the same value.
 */
final class SessionHandle
{
    public const LENGTH = 16;

    /**
     * Returns the handle of a session ID.
     *
     * @return string 16 lowercase hexadecimal digits
     */
    public static function of(#[\SensitiveParameter] string $id): string
    {
        return substr(hash('sha256', "coatcheck-session:$id"), 0, self::LENGTH);
    }
}
