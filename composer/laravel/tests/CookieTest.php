<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\TestWith;

/**
 * Laravel's own drivers send both cookies with every response. Ours must do the same, unless that
 * would undo another request's change of the ID.
 */
final class CookieTest extends LaravelTestCase
{
    private string $id;

    protected function setUp(): void
    {
        parent::setUp();
        $this->id = $this->visit(null, static fn (Store $session) => $session->put('user', 7))['laravel_session'];
    }

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testWaitersDoNotUndoRegeneration(bool $destroy): void
    {
        $cookies = $this->queueBehind(
            static fn (Store $session) => $session->regenerate($destroy),
            static fn (Store $session) => self::assertSame(7, $session->get('user')),
            static fn (Store $session) => $session->put('cart', 1),
        );

        self::assertSame([[], []], $cookies);
    }

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testWaiterThatRegeneratesSendsItsOwnId(bool $destroy): void
    {
        $regenerate = static fn (Store $session) => $session->regenerate($destroy);

        [$cookies] = $this->queueBehind($regenerate, $regenerate);

        self::assertNotSame($this->id, $cookies['laravel_session']);
        $this->visit($cookies['laravel_session'], static function (Store $session) use ($cookies): void {
            self::assertSame([7, $cookies['XSRF-TOKEN']], [$session->get('user'), $session->token()]);
        });
    }

    /** The holder's response may be dropped, and overlapping long polls always wait. */
    public function testWaiterExtendsCookiesIfIdIsUnchanged(): void
    {
        [$cookies] = $this->queueBehind(static fn (Store $session) => $session->regenerateToken(), static fn () => null);

        $this->assertCookiesMatchSession($cookies);
    }

    /** The cookie may be about to expire, and the page's form has a new token. */
    public function testRequestWithoutSessionExtendsCookies(): void
    {
        $this->client()->destroySession($this->id, prefix: $this->prefix);

        $this->assertCookiesMatchSession($this->visit($this->id, static fn () => null));
    }

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testOldIdGetsCookiesAfterLostRegeneration(bool $destroy): void
    {
        $this->visit($this->id, static fn (Store $session) => $session->regenerate($destroy));

        $this->assertCookiesMatchSession($this->visit($this->id, static fn () => null));
    }

    public function testRequestWithoutLockDoesNotRestoreDestroyedId(): void
    {
        $modes = [
            'default' => ['locking' => null], 'early save' => [], 'merge' => ['locking' => 'merge'], 'read-only' => ['read_only' => ['*']],
        ];
        foreach ($modes as $mode => $settings) {
            $rotateConcurrently = function (Store $session): void {
                $session->save();
                $this->id = $this->visit($this->id, static fn (Store $other) => $other->regenerate(true))['laravel_session'];
            };
            $config = ['coatcheck.session' => $settings + ['prefix' => $this->prefix]];
            self::assertSame([], $this->visit($this->id, $rotateConcurrently, $config), $mode);
        }
    }

    /** @param array<string, string> $cookies */
    private function assertCookiesMatchSession(array $cookies): void
    {
        $this->visit($this->id, function (Store $session) use ($cookies): void {
            self::assertSame(['XSRF-TOKEN' => $session->token(), 'laravel_session' => $this->id], $cookies);
        });
    }

    /**
     * Runs the holder's action once the other requests are waiting for its lock.
     *
     * @return list<array<string, string>> the cookies of each waiter's response
     */
    private function queueBehind(callable $holder, callable ...$waiters): array
    {
        $children = [];
        $this->visit($this->id, function (Store $session) use ($holder, $waiters, &$children): void {
            foreach ($waiters as $waiter) {
                $children[] = ChildProcess::fork(fn () => $this->visit($this->id, $waiter));
                Daemon::eventually('the request is waiting', fn () => $this->countWaiters() === count($children));
            }
            $holder($session);
        });
        return array_map(static fn (ChildProcess $child) => $child->wait(), $children);
    }

    private function countWaiters(): int
    {
        return array_column($this->client()->heldLocks(), 'waiters', 'name')[SessionHandle::of($this->id)];
    }
}
