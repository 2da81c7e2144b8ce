<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use PHPUnit\Framework\Assert;

/**
 * Asserts that a callback throws, and returns the exception for further assertions.
 */
final class Thrown
{
    /**
     * @template T of \Throwable
     * @param class-string<T> $class
     * @return T
     */
    public static function by(callable $callback, string $class): \Throwable
    {
        try {
            $callback();
        } catch (\Throwable $thrown) {
            Assert::assertInstanceOf($class, $thrown, $thrown->getMessage());
            return $thrown;
        }
        Assert::fail("Expected $class to be thrown");
    }
}
