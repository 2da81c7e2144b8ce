<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Generates lock tokens: 128 random bits in hexadecimal. A token is a secret, because any process
 * that knows it can renew or release the lock.
 */
final class Token
{
    public static function random(): string
    {
        return bin2hex(random_bytes(16));
    }
}
