<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests mutual exclusion and the prevention of lost updates.
 */
final class LockingTest extends SessionTestCase
{
    public function testConcurrentRequestsLoseNoUpdates(): void
    {
        $requests = array_map(fn () => $this->request('count', 'parallel'), range(1, 20));
        foreach ($requests as $request) {
            self::assertSame('', trim($request->body()));
        }
        self::assertSame('n|i:20;', $this->readStoredData('parallel'));
        self::assertSame(0, $this->countLocks());
    }

    public function testReadAndCloseWaitsForHolder(): void
    {
        $holder = $this->startHolder('shared');
        $impatient = $this->request('read', 'shared', [], ['lock_wait' => 0, 'lock_failure' => 'fail']);
        self::assertStringContainsString('timed out', $impatient->body());
        $reader = $this->request('read', 'shared');
        Daemon::eventually('the reader is waiting', fn () => ($this->client->heldLocks()[0]['waiters'] ?? 0) === 1);
        $this->resumeHolder();
        $holder->body();
        self::assertSame('{"by":"holder"}', $reader->body());
    }

    public function testReadAndCloseDoesNotSupersedeHolder(): void
    {
        $opened = $this->client->openSession('revoked', 'token');
        $this->client->forceReleaseSession('revoked');
        self::assertSame('[]', $this->request('read', 'revoked')->body());
        self::assertTrue($this->client->commitSession('revoked', $opened->fencingToken, 'n|i:1;', 60, 'token'));
    }

    public function testKilledHolderReleasesLockImmediately(): void
    {
        $holder = $this->startHolder('killed');
        $next = $this->request('start', 'killed', ['set' => 'next']);
        Daemon::eventually('the request is waiting', fn () => ($this->client->heldLocks()[0]['waiters'] ?? 0) === 1);
        $startedAt = microtime(true);
        $holder->kill();
        self::assertSame("bool(true)\n[]\nbool(true)\n", $next->body());
        self::assertLessThan(20.0, microtime(true) - $startedAt, 'released before the 30 s lease expires');
        self::assertSame('set|s:4:"next";', $this->readStoredData('killed'));
    }

    public function testRejectsWriteAfterConcurrentDestroy(): void
    {
        $this->request('start', 'doomed', ['set' => 'Ada'])->body();
        $slow = $this->startHolder('doomed', 'back');
        self::assertStringContainsString(
            "bool(true)\n",
            $this->request('destroy', 'doomed', [], ['lock_wait' => 0])->body(),
        );
        self::assertNull($this->readStoredData('doomed'));
        $this->resumeHolder('back');
        self::assertStringContainsString(
            'failed to write session 72332124596221e5: rejected (destroyed): a concurrent request destroyed the session',
            $slow->body(),
        );
        self::assertNull($this->readStoredData('doomed'));
        self::assertSame(0, $this->countLocks());
        $this->request('start', 'doomed', ['set' => 'Bob'])->body();
        self::assertSame('set|s:3:"Bob";', $this->readStoredData('doomed'));
    }

    public function testRejectsStaleWrite(): void
    {
        $this->useDaemon(['COATCHECK_LOCK_MAX_HOLD' => '0s']);
        $a = $this->startHolder('overrun', 'A', ['lock_lease' => 0.3]);
        $b = $this->startHolder('overrun', 'B', ['lock_lease' => 600]);
        $this->resumeHolder('A');
        self::assertStringContainsString(
            'failed to write session e424d754ac4a7222: rejected (superseded): the lease expired and the lock was granted to another request',
            $a->body(),
        );
        self::assertNull($this->readStoredData('overrun'));
        self::assertSame(1, $this->countLocks(), 'B keeps its lock');
        $this->resumeHolder('B');
        self::assertStringNotContainsString('Warning', $b->body());
        self::assertSame('by|s:1:"B";', $this->readStoredData('overrun'));
    }

    /**
     * @dataProvider lockFailurePolicies
     */
    #[DataProvider('lockFailurePolicies')]
    public function testLockFailurePolicy(string $mode, string $response, string $warning, string $stored): void
    {
        $this->request('start', 'contended', ['set' => 'before'])->body();
        $holder = $this->startHolder('contended');
        $errorLog = $this->barrierPath('error.log');
        $body = $this->request(
            'start',
            'contended',
            ['set' => 'other'],
            ['lock_failure' => $mode, 'lock_wait' => 0.2],
            ['log_errors' => '1', 'error_log' => $errorLog],
        )->body();
        self::assertMatchesRegularExpression(
            '~coatcheck at \S+: timed out after \d+\.\d s waiting for session e59233bfb8833242: pid \d+ \(cgi-fcgi, \S+/hold\.php\) has held '
                . 'the lock for \d+\.\d s; ' . $warning . '~',
            (string) file_get_contents($errorLog),
        );
        self::assertStringContainsString($response, $body);
        self::assertStringContainsString($stored, (string) $this->readStoredData('contended'));
        $this->resumeHolder();
        self::assertStringNotContainsString('Warning', $holder->body());
        self::assertSame(0, $this->countLocks());
    }

    /** @return array<string, array{string, string, string, string}> */
    public static function lockFailurePolicies(): array
    {
        return [
            'unlocked' => ['unlocked', "bool(true)\n{\"set\":\"before\"}", 'continuing without the lock;', 'other'],
            'readonly' => ['readonly', "bool(true)\n{\"set\":\"before\"}", 'continuing read-only; changes will be discarded \(lock_failure=readonly\)', 'before'],
            'fail' => ['fail', "bool(false)\n[]", 'the session was not started \(lock_failure=fail\)', 'before'],
        ];
    }

    public function testUnlockedModeDoesNotBlockButHonorsDestroy(): void
    {
        $options = ['session_locking' => 'Off'];
        $slow = $this->startHolder('free', 'slow', $options);
        self::assertSame("bool(true)\n[]\nbool(true)\n", $this->request('start', 'free', [], $options)->body());
        self::assertSame(0, $this->countLocks());
        $this->request('destroy', 'free', [], $options)->body();
        $this->resumeHolder('slow');
        self::assertStringContainsString('rejected (destroyed)', $slow->body());
    }

    public function testMergeModeCombinesConcurrentWrites(): void
    {
        $options = ['session_locking' => 'merge', 'merge_keys' => 'by'];
        $slow = $this->startHolder('merged', 'slow', $options);
        $quick = $this->request('start', 'merged', ['set' => 'quick'], $options);
        self::assertSame("bool(true)\n[]\nbool(true)\n", $quick->body());
        $this->resumeHolder('slow');
        self::assertStringNotContainsString('Warning', $slow->body());
        self::assertSame('set|s:5:"quick";by|s:4:"slow";', $this->readStoredData('merged'));
    }

    public function testRegeneratingMovesDataAndLock(): void
    {
        foreach (['0', '1'] as $delete) {
            $this->request('start', "old$delete", ['set' => 'v'])->body();
            $body = $this->request('regenerate', "old$delete", ['delete' => $delete])->body();
            self::assertSame(1, preg_match("/^bool\\(true\\)\nold old$delete\nnew (\S+)\n$/D", $body, $match), $body);
            self::assertStringContainsString('n|i:2', (string) $this->readStoredData($match[1]));
            self::assertSame($delete === '1', $this->readStoredData("old$delete") === null);
        }
        self::assertSame(0, $this->countLocks());
    }

    public function testResetDoesNotDeadlock(): void
    {
        self::assertSame("int(1)\nbool(true)\nbool(true)\n", $this->request('reset', 'reset')->body());
        self::assertSame(0, $this->countLocks());
    }

    public function testForkedChildNeitherWritesNorUnlocks(): void
    {
        TestEnvironment::requirePhpExtensions('pcntl');
        $body = $this->request('fork', 'forked')->body();
        self::assertStringContainsString('the session belongs to the parent process', $body);
        self::assertStringContainsString('parent ended', $body);
        self::assertSame('by|s:6:"parent";', $this->readStoredData('forked'));
        self::assertSame(0, $this->countLocks());
    }
}
