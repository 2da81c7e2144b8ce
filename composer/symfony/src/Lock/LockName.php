<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

/**
 * Symfony accepts any string as a resource, whereas the daemon requires 1 to 65,535 bytes.
 *
 * @internal
 */
final class LockName
{
    private const MAX_BYTES = 65_535;

    public static function of(\Stringable|string $resource): string
    {
        $name = (string) $resource;
        return $name !== '' && strlen($name) <= self::MAX_BYTES ? $name : 'sha256:' . hash('sha256', $name);
    }
}
