<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;
use Symfony\Contracts\Cache\CacheInterface;

final class StampedeProtectionTest extends TestCase
{
    use ClientTestTrait;

    /** @dataProvider provideAdapters */
    #[DataProvider('provideAdapters')]
    public function testSlowCallbackDoesNotBlockOtherKeys(string $class): void
    {
        $namespace = self::uniqueName();
        $slow = $this->computeSlowly($class, $namespace, 'slow');
        foreach (range(1, 60) as $number) { // enough keys to collide in Symfony's LockRegistry
            self::assertSame($number, $this->createPool($class, $namespace)->get("item$number", static fn () => $number));
        }
        self::assertFalse($this->createPool($class, $namespace)->hasItem('slow'), 'the slow callback must still be running');
        $slow->kill();
    }

    /** @dataProvider provideAdapters */
    #[DataProvider('provideAdapters')]
    public function testWaiterReusesComputedValue(string $class): void
    {
        $namespace = self::uniqueName();
        $first = $this->computeSlowly($class, $namespace, 'item', 0.2);
        self::assertSame('slow', $this->createPool($class, $namespace)->get('item', static fn () => 'computed again'));
        $first->awaitExit();
    }

    public function testNextProcessComputesItemAfterCrash(): void
    {
        $namespace = self::uniqueName();
        $this->computeSlowly(CoatcheckAdapter::class, $namespace, 'item')->kill();
        $pool = $this->createPool(CoatcheckAdapter::class, $namespace);
        self::assertSame('next', $pool->get('item', static fn () => 'next'));
        self::assertSame('outer inner', $pool->get('outer', static fn () => 'outer ' . $pool->get('inner', static fn () => 'inner')));
    }

    /** @return array<string, array{class-string}> */
    public static function provideAdapters(): array
    {
        return ['plain' => [CoatcheckAdapter::class], 'with tags' => [CoatcheckTagAwareAdapter::class]];
    }

    private function computeSlowly(string $class, string $namespace, string $key, float $seconds = 60): ChildProcess
    {
        $child = ChildProcess::fork(function (\Closure $send) use ($class, $namespace, $key, $seconds): void {
            $this->createPool($class, $namespace)->get($key, static function () use ($send, $seconds): string {
                $send('computing');
                usleep((int) ($seconds * 1e6)); // simulates a slow computation
                return 'slow';
            });
        });
        self::assertSame('computing', $child->receive());
        return $child;
    }

    private function createPool(string $class, string $namespace): CacheInterface
    {
        return new $class(self::client(), $namespace);
    }
}
