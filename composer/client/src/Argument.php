<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Checks parameters that are declared as mixed to prevent coercion in callers without strict_types.
 *
 * @internal
 */
final class Argument
{
    /** @throws \TypeError if strict_types would reject $value for the scalar type $expected */
    public static function checkType(string $method, int $position, string $name, string $expected, mixed $value): void
    {
        $actual = get_debug_type($value);
        if ($actual !== $expected && !($actual === 'int' && $expected === 'float')) {
            throw new \TypeError("$method(): Argument #$position (\$$name) must be of type $expected, $actual given");
        }
    }
}
