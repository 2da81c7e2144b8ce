<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Laravel\Session\Conflict\Difference;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Illuminate\Encryption\Encrypter;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;

final class PayloadTest extends TestCase
{
    private const STORED = [
        '_token' => 'a', '_previous' => ['url' => '/a'], 'cart' => ['n' => 1], '_flash' => ['old' => ['status'], 'new' => []],
    ];

    /** @return array<string, array{array<string, mixed>, Difference}> changes to STORED, where null removes a key */
    public static function provideChanges(): array
    {
        return [
            'nothing' => [[], Difference::None],
            'URL' => [['_previous' => ['url' => '/search?q="b";', 'route' => 'search']], Difference::Navigation],
            'URL with braces' => [['_previous' => ['url' => '/{b}']], Difference::Navigation],
            'no URL' => [['_previous' => null], Difference::Navigation],
            'flashed keys' => [['_flash' => ['old' => [], 'new' => []]], Difference::Navigation],
            'no flashed keys' => [['_flash' => null], Difference::Navigation],
            'CSRF token' => [['_token' => 'b'], Difference::Data],
            'value' => [['cart' => ['n' => 2]], Difference::Data],
            'nested URL' => [['cart' => ['n' => 1, '_previous' => ['url' => '/b']]], Difference::Data],
            'new key' => [['status' => 'saved'], Difference::Data],
            'removed key' => [['cart' => null], Difference::Data],
            'URL and value' => [['_previous' => ['url' => '/b'], 'cart' => ['n' => 2]], Difference::Data],
            'unbalanced URL and value' => [['_previous' => ['url' => '/{'], 'cart' => ['n' => 2]], Difference::Data],
        ];
    }

    /**
     * @param array<string, mixed> $changes
     *
     * @dataProvider provideChanges
     */
    #[DataProvider('provideChanges')]
    public function testCompareClassifiesChanges(array $changes, Difference $want): void
    {
        $changed = array_filter(array_replace(self::STORED, $changes));
        $encrypter = new Encrypter(str_repeat('k', 16), 'AES-128-CBC');
        foreach (['php' => serialize(...), 'json' => json_encode(...)] as $serialization => $encode) {
            $plaintexts = [$encode($changed), $encode(self::STORED)];
            self::assertSame($want, (new Payload($serialization))->compare(...$plaintexts), $serialization);
            $ciphertexts = array_map($encrypter->encrypt(...), $plaintexts);
            self::assertSame($want, (new Payload($serialization, $encrypter))->compare(...$ciphertexts), "encrypted $serialization");
        }
    }

    /**
     * @param array<string, mixed> $changes
     *
     * @dataProvider provideChanges
     */
    #[DataProvider('provideChanges')]
    public function testIsOnlyNavigationRejectsChangedData(array $changes, Difference $difference): void
    {
        $changed = array_filter(array_replace(self::STORED, $changes));
        foreach (['php' => serialize(...), 'json' => json_encode(...)] as $serialization => $encode) {
            $isOnlyNavigation = (new Payload($serialization))->isOnlyNavigation($encode(self::STORED), $encode($changed));
            self::assertSame($difference !== Difference::Data, $isOnlyNavigation, $serialization);
        }
    }

    public function testLateWriteMergesEveryFormat(): void
    {
        $objects = ['list' => new \ArrayObject([1]), 'at' => new \DateTimeImmutable('2001-01-01')];
        $flash = ['_flash' => ['old' => [], 'new' => []]];
        $versions = [['a' => 1, 'b' => 1], ['b' => 1, 'ours' => 1], ['a' => 1, 'b' => 2] + $objects];
        foreach (['php' => serialize(...), 'json' => json_encode(...)] as $serialization => $encode) {
            foreach ([null, new Encrypter(str_repeat('k', 16), 'AES-128-CBC')] as $encrypter) {
                $pack = static fn (array $keys) => $encrypter?->encrypt($encode($flash + $keys)) ?? $encode($flash + $keys);
                $payload = new Payload($serialization, $encrypter);
                $merged = $payload->resolveConflict(...array_map($pack, $versions), isLateWrite: true);
                self::assertEquals($payload->decode($pack(['b' => 2, 'ours' => 1] + $objects)), $payload->decode($payload->seal($merged)));
            }
        }
    }

    public function testIsOnlyNavigationAcceptsTextThatResemblesAnObject(): void
    {
        $attributes = ['comment' => ';C:1:"'];
        self::assertTrue((new Payload())->isOnlyNavigation(serialize($attributes), serialize($attributes + ['_previous' => []])));
    }

    public function testIsOnlyNavigationRejectsWhatItCannotDecode(): void
    {
        $payload = new Payload();
        self::assertFalse($payload->isOnlyNavigation('a:1:{s:1:"k";C:4:"Cart":1:{1}}', 'a:1:{s:1:"k";C:4:"Cart":1:{2}}'));
        self::assertFalse($payload->isOnlyNavigation('first', 'second'));
    }
}
