<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\Attributes\DataProvider;

/** Tests a slow lock holder beside a request that has given up waiting for it. */
final class SlowHolderTest extends SessionTestCase
{
    private const BEFORE = ['user' => 'alice', 'seen' => 1_700_000_000, 'views' => 1];

    /** @var array<string, string> */
    private array $ini;

    /** @var array<string, string> */
    private array $query = [];

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testHolderThatCommitsLast(array $ini): void
    {
        $this->ini = $ini;
        $this->assertOutcomes([
            'unchanged holder' => [[], ['cart' => 1], 'other'],
            'time beside a cart' => [['seen' => 'now'], ['cart' => 1], 'other'],
            'first time beside a logout' => [['first' => 'now'], ['user' => null], 'other'],
            'payment beside a logout' => [['paid' => true], ['user' => null], 'other, with a warning'],
            'second factor beside another login' => [['verified' => true], ['user' => 'bob'], 'other, with a warning'],
            'payment beside a time' => [['paid' => true], ['seen' => 'now'], 'holder'],
            'time of a payment beside a time' => [['paid_at' => 'now'], ['seen' => 'now'], 'holder'],
            'payment beside a counter' => [['paid' => true, 'views' => 2], ['views' => 2], 'holder'],
            'login beside a second factor' => [['user' => 'bob'], ['verified' => true], 'holder'],
            'counter beside a cart and a counter' => [['views' => 2], ['views' => 2, 'cart' => 1], 'other, with a warning'],
        ]);
        self::assertStringContainsString('coatcheck_session_overwrites_total{scope="session"} 4', $this->daemon->metrics());
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testHolderWithoutLabelKeyUndoesNoLogout(array $ini): void
    {
        TestEnvironment::skipInQuickTier();
        $this->ini = $ini + ['coatcheck.label_key' => ''];
        $this->assertOutcomes([
            'URL beside a logout' => [['url' => '/download'], ['user' => null], 'other, with a warning'],
            'URL beside a logout by false' => [['url' => '/download'], ['user' => false], 'other, with a warning'],
            'payment beside a counter' => [['paid' => true], ['views' => 2], 'holder'],
        ]);
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testTimeGivesWayBesideDeclaredKeysOnlyAfterLockTimeout(array $ini): void
    {
        TestEnvironment::skipInQuickTier();
        $this->ini = $ini + ['coatcheck.merge_keys' => 'views'];
        $expected = ['views' => 2, 'cart' => 1] + self::BEFORE;
        self::assertEquals([$expected, ''], $this->overlap(['first' => 'now', 'views' => 2], ['cart' => 1], true, $stored));
        $this->ini += ['coatcheck.session_locking' => 'merge'];
        $this->assertOutcomes(['merge mode' => [['first' => 'now'], ['cart' => 1], 'holder, with a warning']], isHolderFirst: true);
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testHolderThatCommitsFirst(array $ini): void
    {
        TestEnvironment::skipInQuickTier();
        $this->ini = $ini;
        $this->assertOutcomes([
            'unchanged holder' => [[], ['cart' => 1], 'other'],
            'payment beside a time' => [['paid' => true], ['seen' => 'now'], 'holder'],
            'time beside a cart' => [['seen' => 'now'], ['cart' => 1], 'other'],
            'first time beside a cart' => [['first' => 'now'], ['cart' => 1], 'other'],
            'time beside the time of a payment' => [['seen' => 'now'], ['paid_at' => 'now'], 'other'],
            'time of a payment beside a time' => [['paid_at' => 'now'], ['seen' => 'now'], 'holder'],
            'logout and time beside a cart' => [['user' => null, 'seen' => 'now'], ['cart' => 1], 'holder, with a warning'],
            'second factor beside another login' => [['verified' => true], ['user' => 'bob'], 'holder, with a warning'],
        ], isHolderFirst: true);
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testDeclaredKeysMergeInBothOrders(array $ini): void
    {
        $this->ini = $ini + ['coatcheck.merge_keys' => 'views'];
        $expected = ['views' => 2, 'paid' => true] + self::BEFORE;
        foreach ([false, true] as $isHolderFirst) {
            self::assertEquals([$expected, ''], $this->overlap(['paid' => true], ['views' => 2], $isHolderFirst, $stored));
            self::assertEquals([$expected, ''], $this->overlap(['views' => 2], ['paid' => true], $isHolderFirst, $stored));
        }
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testEncryptedSession(array $ini): void
    {
        TestEnvironment::skipInQuickTier();
        $this->ini = $ini;
        $this->query = ['encrypt' => '1'];
        // Only the extension can see the variables that PHP has read.
        $unchanged = $ini === [] ? [] : ['unchanged holder' => [[], ['cart' => 1], 'other']];
        $this->assertOutcomes($unchanged + [
            'payment beside a logout' => [['paid' => true], ['user' => null], 'other, with a warning'],
            'login beside a second factor' => [['user' => 'bob'], ['verified' => true], 'holder'],
        ]);
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testIgbinary(array $ini): void
    {
        TestEnvironment::skipInQuickTier();
        TestEnvironment::requirePhpExtensions('igbinary');
        $this->ini = $ini + ['session.serialize_handler' => 'igbinary'];
        $this->assertOutcomes([
            'time beside a cart' => [['seen' => 'now'], ['cart' => 1], 'other'],
            'payment beside a logout' => [['paid' => true], ['user' => null], 'other, with a warning'],
            'payment beside a time' => [['paid' => true], ['seen' => 'now'], 'holder'],
        ]);
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testHolderWinsIfTheBaseDoesNotFitInTheFrame(array $ini): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useDaemon(['COATCHECK_LIMITS_MAX_FRAME' => '65536']);
        $this->ini = $ini;
        $this->start('large', ['padding' => str_repeat('x', 40_000)])->wait();
        $holder = $this->start('large', ['paid' => true], 'holder');
        $this->start('large', ['views' => 2])->wait();
        $this->resumeHolder();
        self::assertStringNotContainsString('Warning', $holder->body());
        self::assertStringEndsWith('paid|b:1;', $this->readStoredData('large'));
    }

    /** The control: the other request waits for as long as it takes, so its change always stays. */
    public function testFilesKeepsTheCartAndTheLogout(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->ini = ['session.save_path' => dirname($this->daemon->socket)];
        $this->query = ['files' => '1'];
        $this->start('control', self::BEFORE)->wait();
        $holder = $this->start('control', ['seen' => 'now'], 'holder');
        $other = $this->start('control', ['cart' => 1, 'user' => null]);
        $this->resumeHolder();
        $holder->wait();
        $other->wait();
        self::assertSame(['seen', 'views', 'cart'], array_keys(json_decode($this->start('control', [])->body(), true)));
        self::assertSame([], $this->client->sessions());
    }

    /** @param array<string, array{array<string, mixed>, array<string, mixed>, string}> $cases the two changes, and whose stays */
    private function assertOutcomes(array $cases, bool $isHolderFirst = false): void
    {
        foreach ($cases as $name => [$ofHolder, $ofOther, $expected]) {
            [$stored, $warning] = $this->overlap($ofHolder, $ofOther, $isHolderFirst, $written);
            self::assertSame($expected, array_search($stored, $written, true) . $warning, $name);
        }
    }

    /**
     * @param array<string, mixed> $ofHolder
     * @param array<string, mixed> $ofOther
     * @param array<string, mixed>|null $written receives the variables of each request
     * @return array{array<string, mixed>, string} the stored variables, and a suffix if a write was rejected
     */
    private function overlap(array $ofHolder, array $ofOther, bool $isHolderFirst, ?array &$written): array
    {
        $id = bin2hex(random_bytes(8));
        $this->start($id, self::BEFORE)->wait();
        $requests = ['holder' => $this->start($id, $ofHolder, "holder-$id")];
        $requests['other'] = $this->start($id, $ofOther, "other-$id");
        $warning = '';
        foreach ($isHolderFirst ? $requests : array_reverse($requests) as $name => $request) {
            $this->resumeHolder("$name-$id");
            $body = $request->body();
            $written[$name] = json_decode(explode("\n", $body)[1], true);
            $warning .= str_contains($body, 'rejected (conflict)') ? ', with a warning' : '';
        }
        $label = $this->client->sessions($id)[0]['label'] ?? null;
        $stored = json_decode($this->start($id, [])->body(), true);
        self::assertSame(($this->ini['coatcheck.label_key'] ?? null) === '' ? null : $stored['user'] ?? null, $label);
        return [$stored, $warning];
    }

    /** @param array<string, mixed> $change */
    private function start(string $id, array $change, ?string $barrier = null): CgiRequest
    {
        $query = ['change' => json_encode($change)] + $this->query + ($barrier === null ? [] : ['barrier' => $this->barrierPath($barrier)]);
        $ini = $this->ini + ['coatcheck.label_key' => 'user', 'coatcheck.lock_wait' => '0', 'error_log' => $this->barrierPath('log')];
        $request = $this->request('change', $id, $query, ini: $ini);
        if ($barrier !== null) {
            $request->awaitOutput('held');
        }
        return $request;
    }
}
