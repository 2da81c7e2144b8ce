<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\BusyException;
use Coatcheck\Client\Client;
use Coatcheck\Client\RequestContext;
use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SessionHandlerContract;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Session\DualWriteSessionHandler;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\MigratingSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\NullSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\MockArraySessionStorage;

/**
 * Tests the handler by calling its methods in the same order as PHP's session module.
 */
final class CoatcheckSessionHandlerTest extends SessionHandlerContract
{
    protected function createHandlerWith(Client $client, array $options = []): CoatcheckSessionHandler
    {
        $handler = new CoatcheckSessionHandler($client, $options + ['prefix' => ''], $this->log);
        $handler->open('', 'PHPSESSID');
        return $handler;
    }

    public function testStrictModeUsesTwoRoundTrips(): void
    {
        $this->store('data');
        $handler = $this->createHandler();
        self::assertTrue($handler->validateId($this->id));
        self::assertSame('data', $handler->read($this->id));
        self::assertTrue($handler->write($this->id, 'more'));
        $handler->close();
        self::assertSame(['session.open', 'session.commit'], $this->transport->drainRoundTrips());
    }

    public function testStrictModeUnlocksRejectedIdAndLocksReplacement(): void
    {
        $unknown = bin2hex(random_bytes(16));
        $handler = $this->createHandler();
        self::assertFalse($handler->validateId($unknown));
        self::assertSame('', $handler->read($this->id));
        self::assertSame([false, true], [$this->isLocked($unknown), $this->isLocked()]);
        self::assertTrue($handler->write($this->id, 'data'));
        self::assertSame('data', $this->readStoredData());
    }

    public function testRegeneratedIdIsLockedOnce(): void
    {
        $handler = $this->createHandler();
        self::assertFalse($handler->validateId($this->id));
        self::assertSame('', $handler->read($this->id));
        self::assertSame(['session.open'], $this->transport->drainRoundTrips());
        self::assertTrue($this->isLocked());
    }

    public function testCollisionCheckKeepsActiveSessionLocked(): void
    {
        $this->store('data');
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::assertFalse($handler->validateId(bin2hex(random_bytes(16)))); // session_create_id()
        self::assertTrue($this->isLocked());
        $handler->close();
        self::assertTrue($handler->validateId($this->id), 'the result must not apply to the next request');
        $handler->close();
    }

    public function testWaiterKeepsUsingSessionThatHolderDestroyed(): void
    {
        $this->store('old');
        $holder = $this->createLockHolder();
        $waiter = ChildProcess::fork(function (): array {
            $handler = $this->createHandlerWith(self::client());
            return [$handler->validateId($this->id), $handler->read($this->id), $handler->write($this->id, 'new')];
        });
        Daemon::eventually('the request is waiting', fn () => $this->findLock()['waiters'] === 1);
        $holder->destroy($this->id);
        self::assertSame([true, 'old', true], $waiter->wait());
        self::assertFalse(self::client()->sessionExists($this->id));
    }

    public function testMalformedIdIsRejectedLocally(): void
    {
        $handler = $this->createHandler();
        foreach (['', '../etc/passwd', "a\0b", "a\n", str_repeat('a', 257), 'ä'] as $id) {
            self::assertFalse($handler->validateId($id));
        }
        self::assertSame([], $this->transport->drainRoundTrips());
        self::assertSame('', $handler->read($this->id), 'the replacement ID must be readable');
        self::assertTrue($this->isLocked());
    }

    public function testEmptyWriteDestroysSessionAndReleasesLock(): void
    {
        $this->store('data');
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::assertTrue($handler->write($this->id, ''));
        $handler->close();
        self::assertFalse(self::client()->sessionExists($this->id));
        self::assertFalse($this->isLocked());

        $this->transport->drainRoundTrips();
        $handler->read($this->id);
        $handler->write($this->id, '');
        $handler->close();
        self::assertSame(['session.open', 'session.release'], $this->transport->drainRoundTrips(), 'a missing session is only unlocked');
    }

    public function testTimestampUpdateDoesNotStoreEmptySession(): void
    {
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::assertTrue($handler->updateTimestamp($this->id, ''));
        $handler->close();
        self::assertFalse(self::client()->sessionExists($this->id));
        self::assertFalse($this->isLocked());
    }

    public function testStaleEmptyWriteDoesNotDestroySession(): void
    {
        $this->store('old');
        $handler = $this->createLockHolder();
        self::client()->forceReleaseSession($this->id);
        $this->store('concurrent write');
        self::assertFalse($handler->write($this->id, ''));
        self::assertSame('concurrent write', $this->readStoredData());
    }

    public function testHolderThatConsumesTheLastFlashDoesNotDestroyAConcurrentWrite(): void
    {
        $flash = '_symfony_flashes|a:1:{s:2:"ok";a:1:{i:0;s:1:"x";}}';
        $cart = '_sf2_attributes|a:1:{s:4:"cart";i:1;}';
        $this->store($flash);
        $holder = $this->createLockHolder();
        $late = $this->createHandler(['lock_wait' => 0]);
        self::assertTrue($late->write($this->id, $late->read($this->id) . $cart));

        self::assertTrue($holder->write($this->id, ''));

        self::assertSame($cart, $this->readStoredData());
        self::assertFalse($this->isLocked());
    }

    public function testCommitIsBookkeepingOnlyIfNothingButTheTimestampHasChanged(): void
    {
        $encode = static fn (int $used, int $lifetime, int $n) => "_sf2_attributes|a:1:{s:1:\"n\";i:$n;}"
            . "_sf2_meta|a:3:{s:1:\"u\";i:$used;s:1:\"c\";i:1;s:1:\"l\";i:$lifetime;}";
        $marks = [];
        foreach ([[2, 0, 1], [2, 60, 1], [2, 0, 2]] as $values) {
            $this->store($encode(1, 0, 1));
            $handler = $this->createHandler();
            $handler->read($this->id);
            $handler->write($this->id, $encode(...$values));
            $marks[] = $this->transport->lastParams['bookkeeping'] ?? false;
        }
        self::assertSame([true, false, false], $marks);
    }

    public function testWriteAfterFailedReadIsRejected(): void
    {
        $this->store('data');
        $holder = $this->createLockHolder();
        $handler = $this->createHandler(['lock_wait' => 0, 'lock_failure' => 'fail']);
        Thrown::by(fn () => $handler->read($this->id), BusyException::class);
        $holder->close();
        self::assertFalse($handler->write($this->id, 'blind'));
        self::assertStringContainsString('the preceding read failed', implode("\n", $this->log->lines));
        self::assertSame('data', $this->readStoredData());
    }

    public function testFailedReadOfOldStoreThrowsInShadowStage(): void
    {
        // Symfony's own handlers cannot return false, but an application's can.
        $old = new class () extends \SessionHandler {
            public function read(string $id): string|false
            {
                return false;
            }
        };
        $coatcheck = $this->createHandler();
        $handler = DualWriteSessionHandler::wrap('shadow', $old, static fn () => $coatcheck);
        $exception = Thrown::by(fn () => $handler->read($this->id), \RuntimeException::class);
        self::assertSame('Failed to read the session from the old store.', $exception->getMessage());
        $coatcheck->close();
    }

    public function testFatalErrorDuringDecodePreservesSessionAndCookie(): void
    {
        TestEnvironment::requireDetectableDecodingFailures();
        $data = '_sf2_attributes|O:6:"Broken":0:{}';
        $this->store($data);
        $environment = ['SOCKET' => Daemon::sharedSocket(), 'COATCHECK_TEST_AUTOLOAD' => (string) getenv('COATCHECK_TEST_AUTOLOAD')];
        $response = CgiRequest::start(__DIR__ . '/Fixtures/fatal_error_on_decode.php', [], "PHPSESSID=$this->id", $environment)->wait();
        self::assertStringContainsString('Fatal error: Class Broken', $response);
        self::assertStringContainsString('a fatal error occurred while decoding it', $response);
        self::assertStringNotContainsString('Set-Cookie: PHPSESSID=deleted', $response);
        self::assertSame($data, $this->readStoredData());
    }

    public function testLockTimeoutBypassesErrorHandlerWithoutLogger(): void
    {
        RequestContext::reset();
        $holder = $this->createLockHolder();
        $handler = new CoatcheckSessionHandler(self::client(), ['prefix' => '', 'lock_wait' => 0]);
        $errorLog = tmpfile();
        $previousLog = ini_set('error_log', stream_get_meta_data($errorLog)['uri']);
        set_error_handler(static fn (int $level, string $message) => throw new \ErrorException($message));
        try {
            self::assertSame('', $handler->read($this->id));
            $handler->close();
            self::assertSame('', $handler->read($this->id));
        } finally {
            restore_error_handler();
            ini_set('error_log', (string) $previousLog);
        }
        self::assertSame(1, substr_count(stream_get_contents($errorLog), 'Failed to lock session'));
        $holder->close();
    }

    public function testRejectedWriteTriggersWarningWithoutLogger(): void
    {
        $handler = new CoatcheckSessionHandler(self::client(), ['prefix' => '']);
        $handler->read($this->id);
        self::client()->destroySession($this->id);
        $warnings = [];
        set_error_handler(static function (int $level, string $message) use (&$warnings): bool {
            $warnings[$level] = $message;
            return true;
        });
        try {
            self::assertFalse($handler->write($this->id, 'stale'));
        } finally {
            restore_error_handler();
        }
        self::assertStringContainsString('Failed to write session', $warnings[E_USER_WARNING]);
    }

    public function testMergeModePreservesConcurrentChanges(): void
    {
        $encode = static fn (array $attributes) => '_sf2_attributes|' . serialize($attributes);
        $options = ['prefix' => '', 'merge_keys' => 'site, locked'];
        $this->store($encode(['a' => 1]));
        $requests = new RequestStack();
        $request = new Request([], [], ['_session_locking' => 'merge']);
        $request->setSession(new Session(new MockArraySessionStorage()));
        $request->getSession()->setId($this->id);
        $requests->push($request);
        $locked = $this->createHandler($options);
        $site = $this->createHandler(['locking' => 'merge'] + $options);
        $route = new CoatcheckSessionHandler(self::client(), $options, $this->log, $requests);
        foreach ([$locked, $site, $route] as $handler) {
            self::assertSame($encode(['a' => 1]), $handler->read($this->id));
        }
        self::assertTrue($site->write($this->id, $encode(['a' => 1, 'site' => 1])));
        self::assertTrue($route->write($this->id, $encode(['a' => 2])));
        self::assertTrue($locked->write($this->id, $encode(['a' => 1, 'locked' => 1])));
        self::assertSame($encode(['a' => 2, 'site' => 1, 'locked' => 1]), $this->readStoredData());
        self::assertSame([], $this->log->lines);
    }

    public function testTimestampUpdateWithoutReadDoesNotStorePlaintext(): void
    {
        $handler = $this->createHandler(['ttl' => 5000]);
        self::assertTrue($handler->updateTimestamp($this->id, 'plaintext'));
        self::assertFalse(self::client()->sessionExists($this->id));
        $this->store('ciphertext');
        self::assertTrue($handler->updateTimestamp($this->id, 'plaintext'));
        self::assertSame('ciphertext', $this->readStoredData());
        self::assertGreaterThan(4_000_000, self::client()->sessions($this->id)[0]['ttl_ms']);
    }

    public function testWriteWithoutReadIsSaved(): void
    {
        $handler = new MigratingSessionHandler(new NullSessionHandler(), $this->createHandler());
        $handler->open('', 'PHPSESSID');
        $handler->read($this->id);
        self::assertTrue($handler->write($this->id, 'migrated'));
        $handler->close();
        self::assertSame('migrated', $this->readStoredData());
    }
}
