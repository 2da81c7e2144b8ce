<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\BusyException;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\OtherSessions;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\SessionWrite;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Client\Token;
use Coatcheck\RefusedException;

trait SessionCases
{
    public function testHeldSessionReportsALostLock(): void
    {
        $session = new ManagedSession($this->client, self::uniqueName('session'), new SessionOptions([]));
        $session->open();
        self::assertTrue($session->confirmLock());
        $this->client->endRequest();
        self::assertFalse($session->confirmLock());
    }

    public function testSessionLifecycle(): void
    {
        $id = self::uniqueName('session');
        $token = Token::random();
        $opened = $this->client->openSession($id, $token);
        self::assertSame(['', false, true], [$opened->data, $opened->isFound, $opened->isLocked]);
        self::assertTrue($this->client->commitSession($id, $opened->fencingToken, "data\0", 60, $token));
        $again = $this->client->openSession($id);
        self::assertSame(["data\0", true, false], [$again->data, $again->isFound, $again->isLocked]);
        self::assertTrue($this->client->sessionExists($id));
        self::assertFalse($this->client->sessionExists($id, 'other prefix'));
        self::assertFalse($this->client->releaseSession($id, $token));
    }

    public function testBusySessionReportsHolder(): void
    {
        $id = self::uniqueName('session');
        $token = Token::random();
        $this->other->openSession($id, $token, route: '/srv/holder.php');
        $readonly = $this->client->openSession($id, Token::random(), policy: 'readonly');
        self::assertFalse($readonly->isLocked);
        self::assertSame('/srv/holder.php', $readonly->holder['route']);
        self::assertTrue($this->other->releaseSession($id, $token));
        $this->other->openSession($id, $token);
        Thrown::by(fn () => $this->client->openSession($id, Token::random()), BusyException::class);
    }

    public function testRejectsStaleWrite(): void
    {
        $id = self::uniqueName('session');
        $old = $this->client->openSession($id, $oldToken = Token::random());
        self::assertTrue($this->client->forceReleaseSession($id));
        $new = $this->client->openSession($id, $newToken = Token::random());
        $write = fn () => $this->client->commitSession($id, $old->fencingToken, 'stale', 60, $oldToken);
        self::assertSame('superseded', Thrown::by($write, RefusedException::class)->getReason());
        self::assertTrue($this->client->commitSession($id, $new->fencingToken, 'fresh', 60, $newToken));
        self::assertSame('fresh', $this->client->openSession($id)->data);
    }

    public function testRejectsWriteAfterDestroy(): void
    {
        $id = self::uniqueName('session');
        $first = $this->client->openSession($id, $token = Token::random());
        $this->client->commitSession($id, $first->fencingToken, 'data', 60, $token);
        $reader = $this->client->openSession($id);
        self::assertTrue($this->client->destroySession($id));
        self::assertFalse($this->client->destroySession($id));
        $write = fn () => $this->client->commitSession($id, $reader->fencingToken, 'back', 60);
        self::assertSame('destroyed', Thrown::by($write, RefusedException::class)->getReason());
        self::assertFalse($this->client->sessionExists($id));
    }

    public function testRefreshingMissingSessionRequiresData(): void
    {
        $id = self::uniqueName('session');
        $opened = $this->client->openSession($id, $token = Token::random());
        self::assertFalse($this->client->commitSession($id, $opened->fencingToken, null, 60, $token));
        self::assertTrue($this->client->commitSession($id, $opened->fencingToken, '', 60, $token));
        $sessions = $this->client->sessions($id);
        self::assertCount(1, $sessions);
        self::assertSame(SessionHandle::of($id), $sessions[0]['handle']);
    }

    public function testRejectsInvalidSessionId(): void
    {
        Thrown::by(fn () => $this->client->openSession('../etc/passwd'), RefusedException::class);
    }

    public function testSessionsAreListedAndEndedByLabel(): void
    {
        foreach (["$this->name-1", "$this->name-2"] as $id) {
            $this->client->commitSession($id, $this->client->openSession($id)->fencingToken, 'data', 60, label: $this->name);
        }
        self::assertSame([4, 4], array_column($this->client->sessions(label: $this->name), 'size'));
        self::assertSame(1, $this->client->call('session.end', ['label' => $this->name, 'except' => "$this->name-2"]));
        self::assertSame([SessionHandle::of("$this->name-2")], array_column($this->client->sessions(label: $this->name), 'handle'));
    }

    public function testPageCanWriteAnySessionThatItHasRead(): void
    {
        $options = new SessionOptions([]);
        $others = new OtherSessions($this->client, $options, endsWithRequest: true);
        $store = function (string $id, string $data) use ($options): void {
            $visitor = new ManagedSession($this->other, $id, $options);
            $visitor->open();
            $visitor->save($data);
        };
        foreach (['changed', 'intact', 'third', 'fourth'] as $suffix) {
            $store("$this->name-$suffix", str_repeat('x', 800_000));
            $others->readAfresh(new ManagedSession($this->client, "$this->name-$suffix", $options));
        }
        $store("$this->name-changed", 'newer');
        self::assertSame('', $others->find("$this->name-intact")->data());
        $others->find("$this->name-intact")->save('');
        self::assertSame('', $this->other->openSession("$this->name-intact")->data);
        self::assertSame('conflict', Thrown::by(fn () => $others->find("$this->name-changed")->save('stale'), RefusedException::class)->getReason());
    }

    public function testUnlockedWriteIsRejectedOnConflict(): void
    {
        $options = new SessionOptions(['lock_wait' => 0, 'lock_failure' => 'unlocked']);
        $holder = new ManagedSession($this->other, $this->name, $options);
        $latecomer = new ManagedSession($this->client, $this->name, $options);
        $holder->open();
        $latecomer->open();
        $holder->commit(new SessionWrite('first'));
        self::assertSame('conflict', Thrown::by(static fn () => $latecomer->commit(new SessionWrite('second')), RefusedException::class)->getReason());
    }
}
