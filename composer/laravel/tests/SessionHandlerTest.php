<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\BusyException;
use Coatcheck\Client\Client;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SessionHandlerContract;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\CurrentRequest;
use PHPUnit\Framework\Attributes\TestWith;

/**
 * Tests the session handler in isolation from Laravel's middleware.
 */
final class SessionHandlerTest extends SessionHandlerContract
{
    protected function createHandlerWith(Client $client, array $options = []): CoatcheckSessionHandler
    {
        return new CoatcheckSessionHandler($client, new SessionOptions($options), new CurrentRequest(), $this->log);
    }

    public function testDestructorReleasesLock(): void
    {
        $handler = $this->createLockHolder();
        self::assertTrue($this->isLocked());
        unset($handler);
        self::assertFalse($this->isLocked());
    }

    public function testValidateIdAcceptsOnlyStoredSessions(): void
    {
        $handler = $this->createHandler();
        $id = $handler->create_sid();
        self::assertFalse($handler->validateId($id));
        self::assertFalse($handler->validateId('malformed/id'));
        $handler->write($id, 'data');
        self::assertTrue($handler->validateId($id));
    }

    public function testWriteWithoutReadIsSaved(): void
    {
        self::assertTrue($this->createHandler()->write($this->id, 'migrated'));
        self::assertSame(['session.commit'], $this->transport->drainRoundTrips());
        self::assertSame('migrated', $this->readStoredData());
    }

    public function testOldIdStaysLockedUntilNewIdIsWritten(): void
    {
        $this->store('old');
        $handler = $this->createLockHolder();
        $handler->setExists(false);
        self::assertTrue($this->isLocked());
        self::assertTrue($handler->write(bin2hex(random_bytes(20)), 'new'));
        self::assertFalse($this->isLocked());
        self::assertSame('old', $this->readStoredData());
    }

    public function testLateSaveOfNewIdDoesNotOverwriteOtherRequests(): void
    {
        $handler = $this->createHandler();
        $handler->write($this->id, 'first');
        self::assertTrue($handler->write($this->id, 'second'));
        $this->store('concurrent write');
        self::assertFalse($handler->write($this->id, 'stale'));
        self::assertSame('concurrent write', $this->readStoredData());
    }

    public function testWriteAfterFailedReadIsRejected(): void
    {
        $this->store('data');
        $holder = $this->createLockHolder();
        $handler = $this->createHandler(['lock_wait' => 0, 'lock_failure' => 'fail']);
        Thrown::by(fn () => $handler->read($this->id), BusyException::class);
        $holder->close();
        self::assertFalse($handler->write($this->id, 'without the stored attributes'));
        self::assertSame('data', $this->readStoredData());
    }

    public function testRepeatedSaveOfUnchangedDataSucceeds(): void
    {
        $handler = $this->createLockHolder();
        $handler->write($this->id, 'early');
        $this->store('concurrent write');
        self::assertTrue($handler->write($this->id, 'early'));
        self::assertSame([], $this->log->lines);
        self::assertSame('concurrent write', $this->readStoredData());
    }

    public function testLateSaveOfOpaqueDataDoesNotOverwriteOtherRequests(): void
    {
        $handler = $this->createLockHolder();
        $handler->write($this->id, 'early');
        $handler->endRequest();
        self::assertTrue($handler->write($this->id, 'late'), 'no other request has intervened');
        $other = $this->createLockHolder();
        $other->write($this->id, 'concurrent write');
        $handler->endRequest();
        self::assertFalse($handler->write($this->id, 'stale'));
        self::assertStringContainsString('"reason":"conflict"', $this->log->lines[0]);
        self::assertSame('concurrent write', $handler->read($this->id), 'the next request must read current data');
        self::assertTrue($handler->write($this->id, 'next'));
    }

    public function testLateSaveOfWaiterDoesNotResurrectDestroyedSession(): void
    {
        $this->store('logged in');
        $holder = $this->createLockHolder();
        $waiter = ChildProcess::fork(function (): string {
            $handler = $this->createHandlerWith(self::client());
            $data = $handler->read($this->id);
            $handler->write($this->id, 'early');
            $handler->write($this->id, 'late');
            return $data;
        });
        Daemon::eventually('the request is waiting', fn () => $this->findLock()['waiters'] === 1);
        $holder->destroy($this->id);
        self::assertSame('logged in', $waiter->wait());
        self::assertFalse(self::client()->sessionExists($this->id));
    }

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testWriteDoesNotResurrectDestroyedSession(bool $locking): void
    {
        $handler = $this->createHandlerWith(self::client(), ['locking' => $locking]);
        $handler->read($this->id);
        $handler->write($this->id, 'logged in');
        $handler->endRequest();
        self::client()->destroySession($this->id);
        self::assertFalse($handler->write($this->id, 'logged in, and more'));
        $unread = bin2hex(random_bytes(20));
        $handler->destroy($unread);
        self::assertFalse($handler->write($unread, 'resurrected'), 'destroyed in this request');
        self::assertFalse(self::client()->sessionExists($this->id));
        self::assertFalse(self::client()->sessionExists($unread));
    }
}
