<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Transport\Methods;
use PHPUnit\Framework\TestCase;

final class RetryPolicyTest extends TestCase
{
    public function testReadsAreIdempotent(): void
    {
        foreach (['kv.get', 'server.locks', 'server.status'] as $method) {
            self::assertTrue(Methods::isIdempotent($method, []), $method);
        }
    }

    public function testUnfencedWritesAndUnknownMethodsAreNotIdempotent(): void
    {
        foreach (['kv.set', 'kv.expire', 'kv.persist', 'kv.unknown'] as $method) {
            self::assertFalse(Methods::isIdempotent($method, ['key' => 'k']), $method);
        }
    }

    public function testCommitIsIdempotentOnlyIfItCannotOverwriteANewerWrite(): void
    {
        self::assertTrue(Methods::isIdempotent('session.commit', ['token' => 't']));
        self::assertTrue(Methods::isIdempotent('session.commit', ['touch' => true]));
        self::assertFalse(Methods::isIdempotent('session.commit', ['token' => null, 'touch' => false]));
        self::assertFalse(Methods::isIdempotent('session.commit', ['token' => 't', 'base' => '']));
    }
}
