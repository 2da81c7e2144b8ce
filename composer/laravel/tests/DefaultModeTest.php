<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Laravel\Tests\Support\OverlapTestCase;
use Coatcheck\Laravel\Tests\Support\RequestKinds;
use Illuminate\Session\Store;
use Illuminate\Support\Arr;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\TestWith;

/** Compares overlapping requests with their serial orders, and with Laravel's Redis driver. */
final class DefaultModeTest extends OverlapTestCase
{
    /** @var array<string, array<string, mixed>> by the names of the requests */
    private array $serialOutcomes = [];

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testPairsEndAsASerialOrderOrAsOneOfThem(array $config): void
    {
        TestEnvironment::skipInQuickTier();
        if (($config !== [] || extension_loaded('coatcheck')) && !TestEnvironment::isExhaustive()) {
            self::markTestSkipped('the suite chaos has the other formats and the extension');
        }
        $this->config = $config;
        $names = array_keys(RequestKinds::all());
        $serialCounts = ['coatcheck' => 0, 'redis' => 0];
        foreach (Arr::crossJoin($names, $names) as $pair) {
            $serial = array_map($this->runSerially(...), self::listOrders($pair));
            $outcome = $this->runOverlapping('coatcheck', $pair);
            $this->assertIsNoMixture($pair, $outcome);
            $serialCounts['coatcheck'] += (int) in_array($outcome, $serial, true);
            $serialCounts['redis'] += (int) in_array($this->runOverlapping('redis', $pair), $serial, true);
        }
        fprintf(STDERR, "\nof %d pairs, these end as a serial order: %s\n", count($names) ** 2, json_encode($serialCounts));
        self::assertGreaterThanOrEqual(582, $serialCounts['coatcheck'], 'one more pair loses an update');
        self::assertLessThan(0.5 * count($names) ** 2, $serialCounts['redis'], 'the control');
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testHistoriesOfThreeEndAsASerialOrderOfSomeOfThem(array $config): void
    {
        $this->config = $config;
        $names = array_keys(RequestKinds::all());
        mt_srand(1);
        for ($count = TestEnvironment::isExhaustive() ? 150 : (getenv('COATCHECK_TEST_QUICK') ? 5 : 20); $count > 0; $count--) {
            $history = array_map(static fn () => $names[mt_rand(0, count($names) - 1)], range(1, 3));
            // The third request reads before, between or after the saves of the others.
            $this->assertIsNoMixture($history, $this->runOverlapping('coatcheck', $history, savesBeforeLastRead: mt_rand(0, 2)));
        }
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
     * @testWith ["redis", true]
     *           ["coatcheck", true]
     *           ["redis", false]
     *           ["coatcheck", false]
     */
    #[TestWith(['redis', true])]
    #[TestWith(['coatcheck', true])]
    #[TestWith(['redis', false])]
    #[TestWith(['coatcheck', false])]
    public function testSessionThatExpiresDuringARequestIsStoredAgain(string $driver, bool $isChanged): void
    {
        $this->driver = $driver;
        $id = $this->logIn();
        $finish = $this->begin($id, static fn (Store $session) => $session->put('cart', $isChanged ? 'pen' : 'book'));
        $this->expire($id);
        self::assertSame($id, $finish()['laravel_session']);
        self::assertSame([7, $isChanged ? 'pen' : 'book'], array_values(Arr::except($this->readSession($id), '_flash')));
        self::assertSame([], $this->log->lines);
    }

    public function testSessionThatIsEndedAfterItHasExpiredStaysEnded(): void
    {
        $logouts = [
            fn (string $id) => $this->request($id, static fn (Store $session) => $session->invalidate()),
            fn () => $this->handler()->userSessions(7)->endAll(),
        ];
        foreach ($logouts as $logOut) {
            $id = $this->logIn();
            $finish = $this->begin($id, static fn (Store $session) => $session->put('cart', 'pen'));
            $this->expire($id);
            $logOut($id);
            self::assertSame([], $finish());
            self::assertSame([], $this->readSession($id));
        }
    }

    /**
     * @testWith ["redis"]
     *           ["coatcheck"]
     */
    #[TestWith(['redis'])]
    #[TestWith(['coatcheck'])]
    public function testBrowserEndsWithTheStoredCsrfToken(string $driver): void
    {
        $this->driver = $driver;
        foreach (['poll', 'page view', 'locale', 'flash'] as $name) {
            $id = $this->logIn();
            $finish = $this->begin($id, RequestKinds::all()[$name]);
            $cookies = $this->exchange($id, static fn (Store $session) => $session->regenerateToken());
            $cookies = $finish() + $cookies;
            $this->request($id, static fn (Store $session) => self::assertSame($session->token(), $cookies['XSRF-TOKEN'], $name));
        }
    }

    public function testLogoutSurvivesALaterChangeOfTheCsrfToken(): void
    {
        $id = $this->logIn();
        $this->overlap($id, RequestKinds::all()['logout'], RequestKinds::all()['new CSRF token']);
        self::assertSame([], preg_grep('/^login_/', array_keys($this->readSession($id))));
    }

    public function testPollBesideAnotherChangeExtendsTheCookies(): void
    {
        $id = $this->logIn();
        $finish = $this->begin($id, static fn () => null);
        $cookies = $this->exchange($id, static fn (Store $session) => $session->put('cart', 'pen'));
        self::assertSame($cookies, $finish());
    }

    private function expire(string $id): void
    {
        if ($this->driver === 'redis') {
            $this->createUnblockedHost('redis', 0)->make('session')->getHandler()->destroy($id); // all that an expiry does there
            return;
        }
        $this->client()->call('session.commit', ['id' => $id, 'prefix' => $this->prefix, 'touch' => true, 'ttl_ms' => 1]);
        Daemon::eventually('the session has expired', fn () => !$this->client()->sessionExists($id, $this->prefix));
    }

    /**
     * Some of the requests may be lost, but only as a whole, and never a logout.
     *
     * @param list<string> $names
     * @param array<string, mixed> $outcome
     */
    private function assertIsNoMixture(array $names, array $outcome): void
    {
        $history = implode(', ', $names);
        // The errors of a form are only displayed, so they survive whichever request is lost.
        $withoutForm = static fn (array $attributes) => Arr::except($attributes, ['errors', '_old_input']);
        $isExplained = false;
        foreach (self::listSelections($names) as $selection) {
            $isExplained = $isExplained || $withoutForm($this->runSerially($selection)) === $withoutForm($outcome);
        }
        self::assertTrue($isExplained, "$history: " . json_encode($outcome));
        // A request that moves to a new ID takes its login along, as on every driver.
        if (array_intersect($names, RequestKinds::LOGOUTS) !== [] && array_intersect($names, ['login', 'regeneration']) === []) {
            self::assertSame([], preg_grep('/^login_/', array_keys($outcome)), $history);
        }
    }

    /**
     * @param list<string> $names in the order in which they act and respond
     * @return array<string, mixed> the session of the browser's last cookie
     */
    private function runOverlapping(string $driver, array $names, int $savesBeforeLastRead = 0): array
    {
        $this->driver = $driver;
        $id = $this->logIn(RequestKinds::INITIAL);
        $kinds = RequestKinds::all();
        $last = array_pop($names);
        $pending = array_map(fn (string $name) => $this->begin($id, $kinds[$name]), $names);
        foreach (array_splice($pending, 0, $savesBeforeLastRead) as $finish) {
            $id = $finish()['laravel_session'] ?? $id;
        }
        foreach ([...$pending, $this->begin($id, $kinds[$last])] as $finish) {
            $id = $finish()['laravel_session'] ?? $id;
        }
        return $this->readOutcome($id);
    }

    /**
     * @param list<string> $names
     * @return array<string, mixed>
     */
    private function runSerially(array $names): array
    {
        $run = function () use ($names): array {
            $this->driver = 'redis';
            $id = $this->logIn(RequestKinds::INITIAL);
            foreach ($names as $name) {
                $id = $this->request($id, RequestKinds::all()[$name]);
            }
            return $this->readOutcome($id);
        };
        return $this->serialOutcomes[implode(',', $names)] ??= $run();
    }

    /** @return array<string, mixed> */
    private function readOutcome(string $id): array
    {
        $values = Arr::dot(Arr::except($this->readSession($id), ['_flash', '_previous']));
        ksort($values);
        $attributes = [];
        foreach ($values as $path => $value) {
            Arr::set($attributes, $path, is_object($value) ? $value->all() : $value);
        }
        return $attributes;
    }

    /**
     * @param list<string> $names
     * @return list<list<string>> every order of every subset that is not empty
     */
    private static function listSelections(array $names): array
    {
        $selections = [];
        foreach ($names as $index => $name) {
            foreach ([[], ...self::listSelections(array_values(Arr::except($names, $index)))] as $rest) {
                $selections[] = [$name, ...$rest];
            }
        }
        return $selections;
    }

    /**
     * @param list<string> $names
     * @return list<list<string>>
     */
    private static function listOrders(array $names): array
    {
        return array_values(array_filter(self::listSelections($names), static fn (array $order) => count($order) === count($names)));
    }
}
