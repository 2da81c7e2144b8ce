<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Coatcheck\Laravel\Tests\Support\Site;
use Illuminate\Auth\GenericUser;
use Illuminate\Console\Application as Artisan;
use Illuminate\Foundation\Application;
use Illuminate\Queue\Queue;
use Illuminate\Session\Store;
use Illuminate\Support\Arr;
use PHPUnit\Framework\Attributes\TestWith;

/** Compares sessions with Laravel's Redis driver when neither is configured to lock. */
final class DefaultModeTest extends DifferentialTestCase
{
    private const ENDS_ID = ['logout with invalidate', 'login'];
    private const CHANGES_ID = [...self::ENDS_ID, 'regeneration'];

    protected ?bool $locking = null;

    private string $driver = 'coatcheck';
    private bool $isEncrypted = false;
    private int $hostCount = 0;

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testOverlappingRequestsEndAsOnRedisOrBetter(bool $isEncrypted): void
    {
        TestEnvironment::skipInQuickTier();
        $this->isEncrypted = $isEncrypted;
        $actions = self::listActions();
        $improvements = 0;
        foreach ($actions as $firstName => $first) {
            $firstAlone = $this->overlap('redis', $first, null);
            foreach ($actions as $lastName => $last) {
                $onRedis = $this->overlap('redis', $first, $last);
                $writesEndedId = in_array($firstName, self::ENDS_ID, true) && !in_array($lastName, self::CHANGES_ID, true);
                $expected = match (true) {
                    $writesEndedId => $firstAlone,
                    $lastName === 'poll' => array_replace($onRedis, ['sessions' => $firstAlone['sessions']]),
                    default => $onRedis,
                };
                self::assertSame($expected, $this->overlap('coatcheck', $first, $last), "$firstName, then $lastName");
                $improvements += (int) ($expected !== $onRedis);
            }
        }
        self::assertSame(23, $improvements, 'of 121 pairs');
    }

    /**
     * @testWith ["redis", 1]
     *           ["redis", 2]
     *           ["coatcheck", 1]
     *           ["coatcheck", 2]
     */
    #[TestWith(['redis', 1])]
    #[TestWith(['redis', 2])]
    #[TestWith(['coatcheck', 1])]
    #[TestWith(['coatcheck', 2])]
    public function testPollDuringAFormNeitherWaitsNorConsumesItsErrors(string $driver, int $submissions): void
    {
        $this->driver = $driver;
        $id = $this->logIn();
        // The second submission saves exactly what it has read.
        for ($count = 0; $count < $submissions; $count++) {
            $this->request($id, function (Store $form) use ($id): void {
                $form->flash('errors', 'name is required');
                $this->request($id, static fn () => null);
            });
        }
        self::assertSame('name is required', $this->readSession($id)['errors']);
        self::assertArrayNotHasKey('errors', $this->readSession($id));
    }

    /**
     * @testWith ["redis"]
     *           ["coatcheck"]
     */
    #[TestWith(['redis'])]
    #[TestWith(['coatcheck'])]
    public function testWorkersWriteReplacesTheWholeSession(string $driver): void
    {
        $this->driver = $driver;
        $id = $this->logIn();
        $worker = $this->createUnblockedHost($driver, 0)->make('session')->driver();
        $worker->setId($id);
        $worker->start();
        $this->request($id, static fn (Store $session) => $session->put('reset_user', 'victim'));
        $worker->put('verified', true);
        $worker->save();
        self::assertSame(['verified' => true], Arr::only($this->readSession($id), ['reset_user', 'verified']));
    }

    public function testSessionThatExpiresDuringARequestStaysEnded(): void
    {
        $id = $this->logIn();
        $this->request($id, function (Store $session) use ($id): void {
            $this->client()->call('session.commit', ['id' => $id, 'prefix' => $this->prefix, 'touch' => true, 'ttl_ms' => 1]);
            Daemon::eventually('the session has expired', fn () => !$this->client()->sessionExists($id, $this->prefix));
            $session->put('cart', 'pen');
        });
        self::assertSame([], $this->readSession($id));
        self::assertStringContainsString('"reason":"destroyed"', $this->log->lines[0]);
    }

    /** @return array<string, \Closure(Store, Application): mixed> */
    private static function listActions(): array
    {
        $logOut = static function (Store $session, Application $app): void {
            $app->make('auth')->setUser(new GenericUser(['id' => 7, 'remember_token' => null]));
            $app->make('auth')->logout();
        };
        return [
            'poll' => static fn () => null,
            'page view' => static fn (Store $session) => $session->setPreviousUrl('/page'),
            'write' => static fn (Store $session) => $session->put('cart', 'pen'),
            'write of a new key' => static fn (Store $session) => $session->put('locale', 'de'),
            'removal' => static fn (Store $session) => $session->forget('cart'),
            'flash' => static fn (Store $session) => $session->flash('status', 'saved'),
            'early save' => static function (Store $session): void {
                $session->put('export', 'running');
                $session->save();
                $session->put('export', 'done');
            },
            'logout' => $logOut,
            'logout with invalidate' => static function (Store $session, Application $app) use ($logOut): void {
                $logOut($session, $app);
                $session->invalidate();
            },
            'login' => static fn (Store $session, Application $app) => $app->make('auth')->login(new GenericUser(['id' => 8])),
            'regeneration' => static fn (Store $session) => $session->regenerate(),
        ];
    }

    /**
     * Lets both requests read the session, and then act and respond in order.
     *
     * @return array{sessions: list<array<string, mixed>>, cookie: int} the data of the original ID and
     *     of each new one, and the index of the ID that the browser ends up with
     */
    private function overlap(string $driver, \Closure $first, ?\Closure $last): array
    {
        $this->driver = $driver;
        $id = $this->logIn();
        $cookies = [$id];
        if ($last === null) {
            $cookies[] = $this->request($id, $first);
        } else {
            $cookies[] = $this->request($id, function (Store $session, Application $app) use ($id, $first, $last, &$cookies): void {
                $cookies[] = $this->request($id, $first);
                $last($session, $app);
            });
        }
        $cookies = array_filter($cookies);
        $ids = array_values(array_unique($cookies));
        return ['sessions' => array_map($this->readSession(...), $ids), 'cookie' => array_search(end($cookies), $ids, true)];
    }

    private function logIn(): string
    {
        return $this->request(null, static function (Store $session, Application $app): void {
            $app->make('auth')->login(new GenericUser(['id' => 7]));
            $session->put('cart', 'book');
        });
    }

    /** @return array<string, mixed> what the next request sees, without the random CSRF token */
    private function readSession(string $id): array
    {
        $this->request($id, static function (Store $session) use (&$attributes): void {
            $attributes = Arr::except($session->all(), '_token');
        });
        return $attributes;
    }

    /** Alternates between the hosts, and returns the response's session cookie. A wait for a lock throws. */
    private function request(?string $id, \Closure $action): ?string
    {
        $outer = Application::getInstance();
        $site = new Site($this->createUnblockedHost($this->driver, $this->hostCount++ % 2, $this->isEncrypted));
        $cookies = $site->handle($id, $action);
        $site->app->terminate();
        Application::setInstance($outer);
        // Laravel's static callbacks would retain thousands of applications and their connections.
        Artisan::forgetBootstrappers();
        Queue::createPayloadUsing(null);
        return $cookies['laravel_session'] ?? null;
    }
}
