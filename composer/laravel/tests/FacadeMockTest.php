<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Cache\Repository;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\RateLimiter;
use Illuminate\Support\Facades\Session;

/** Applications mock Laravel's facades in their tests, and Mockery extends the class behind each. */
final class FacadeMockTest extends LaravelTestCase
{
    public static function setUpBeforeClass(): void
    {
        if (!class_exists(\Mockery::class)) {
            require_once 'Mockery/autoload.php';
        }
    }

    protected function tearDown(): void
    {
        \Mockery::close();
        parent::tearDown();
    }

    public function testRateLimiter(): void
    {
        RateLimiter::shouldReceive('hit')->andReturn(99);
        self::assertSame(99, RateLimiter::hit('key'));
    }

    public function testRateLimiterOnMockedCache(): void
    {
        Cache::shouldReceive('driver')->andReturn(\Mockery::mock(Repository::class));
        RateLimiter::for('uploads', static fn () => 'limit');
        self::assertSame('limit', RateLimiter::limiter('uploads')());
    }

    public function testSessionDuringMigration(): void
    {
        $app = $this->createApplication(['session.driver' => 'array', 'coatcheck.migration.stage' => 'shadow']);
        Session::shouldReceive('get')->andReturn('mocked');
        self::assertSame('mocked', Session::get('key'));
        $app->terminate();
    }

    public function testCache(): void
    {
        Cache::shouldReceive('get')->andReturn('mocked');
        self::assertSame('mocked', Cache::get('key'));
    }

    public function testCacheStore(): void
    {
        self::assertInstanceOf(Repository::class, \Mockery::spy(Cache::store()));
        Cache::swap(Cache::store());
        Cache::shouldReceive('get')->andReturn('mocked');
        self::assertSame('mocked', Cache::get('key'));
    }
}
