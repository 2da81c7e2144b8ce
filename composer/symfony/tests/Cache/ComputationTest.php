<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\Tests\AsksDaemon;
use Coatcheck\Tests\Packages\ChildProcess;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;
use Symfony\Contracts\Cache\CacheInterface;

final class ComputationTest extends TestCase
{
    use AsksDaemon;

    /** @dataProvider pools */
    #[DataProvider('pools')]
    public function testASlowComputationDelaysNoOtherItem(string $class): void
    {
        $namespace = self::freshName();
        $slow = $this->computeSlowly($class, $namespace, 'slow');
        foreach (range(1, 60) as $number) { // Symfony's own protection has 26 locks for all items
            self::assertSame($number, $this->pool($class, $namespace)->get("item$number", static fn () => $number));
        }
        self::assertFalse($this->pool($class, $namespace)->hasItem('slow'), 'it is still computed');
        $slow->kill();
    }

    /** @dataProvider pools */
    #[DataProvider('pools')]
    public function testOneProcessComputesAnItemAndTheOthersGetIt(string $class): void
    {
        $namespace = self::freshName();
        $first = $this->computeSlowly($class, $namespace, 'item', 0.2);
        self::assertSame('slow', $this->pool($class, $namespace)->get('item', static fn () => 'computed again'));
        $first->awaitExit();
    }

    public function testAProcessThatDiesLeavesTheComputationToTheNext(): void
    {
        $namespace = self::freshName();
        $this->computeSlowly(CoatcheckAdapter::class, $namespace, 'item')->kill();
        $pool = $this->pool(CoatcheckAdapter::class, $namespace);
        self::assertSame('next', $pool->get('item', static fn () => 'next'));
        self::assertSame('outer inner', $pool->get('outer', static fn () => 'outer ' . $pool->get('inner', static fn () => 'inner')));
    }

    /** @return array<string, array{class-string}> */
    public static function pools(): array
    {
        return ['plain' => [CoatcheckAdapter::class], 'with tags' => [CoatcheckTagAwareAdapter::class]];
    }

    private function computeSlowly(string $class, string $namespace, string $key, float $seconds = 60): ChildProcess
    {
        $child = ChildProcess::fork(function (\Closure $send) use ($class, $namespace, $key, $seconds): void {
            $this->pool($class, $namespace)->get($key, static function () use ($send, $seconds): string {
                $send('computing');
                usleep((int) ($seconds * 1e6)); // the computation takes this long
                return 'slow';
            });
        });
        self::assertSame('computing', $child->receive());
        return $child;
    }

    private function pool(string $class, string $namespace): CacheInterface
    {
        return new $class(self::client(), $namespace);
    }
}
