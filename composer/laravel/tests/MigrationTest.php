<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Console\StatusCommand;
use Coatcheck\Laravel\Session\CoatcheckSessionManager;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\Site;
use Illuminate\Auth\GenericUser;
use Illuminate\Foundation\Application;
use Illuminate\Session\ArraySessionHandler;
use Illuminate\Session\ExistenceAwareInterface;
use Illuminate\Session\SessionManager;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;
use Symfony\Component\Console\Tester\CommandTester;

/**
 * Tests dual writes, with the file driver as the old store.
 */
final class MigrationTest extends LaravelTestCase
{
    protected ?bool $locking = null;
    private string $directory;

    protected function setUp(): void
    {
        parent::setUp();
        $this->directory = getenv('COATCHECK_TEST_DIR') . "/$this->prefix";
        mkdir($this->directory);
    }

    protected function tearDown(): void
    {
        Client::endRequest();
        ini_restore('error_log');
        parent::tearDown();
    }

    /** @return array<string, array{string}> */
    public static function stages(): array
    {
        return ['shadow' => ['shadow'], 'live' => ['live']];
    }

    public function testEncryptedSessionGoesThereAndBack(): void
    {
        $id = null;
        $visits = [];
        $countVisit = static function (Store $session) use (&$visits): void {
            $visits[] = $session->increment('visits');
        };
        foreach ([null, 'shadow', 'live', 'after', 'live', 'shadow', null] as $stage) {
            $config = $stage === 'after' ? [] : $this->configure($stage);
            $id = $this->visit($id, $countVisit, $config + ['session.encrypt' => true])['laravel_session'];
        }

        self::assertSame(range(1, 7), $visits);
        self::assertStringNotContainsString('visits', $this->client()->openSession($id, prefix: $this->prefix)->data);
        self::assertSame(1, substr_count($this->readLog(), 'coatcheck migration'));
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testDriverKeepsItsNameAndHandlerOffersBothApis(string $stage): void
    {
        $id = $this->logIn($stage);

        $this->visit($id, function (Store $session, Application $app) use ($id): void {
            self::assertSame('file', $app->make('config')->get('session.driver'));
            self::assertSame($this->prefix, $session->getHandler()->prefix());
            self::assertSame([SessionHandle::of($id)], array_column($session->getHandler()->userSessions(7)->list(), 'handle'));
        }, $this->configure($stage));

        $cacheDriver = ['session.driver' => 'apc', 'session.store' => 'array', 'cache.stores.array.driver' => 'array'];
        $this->visit(null, static function (Store $session): void {
            $session->invalidate(); // the driver returns false, because nothing is stored yet
            $session->save();
            self::assertTrue($session->getHandler()->getCache()->has($session->getId()));
        }, $cacheDriver + $this->configure($stage));
        self::assertSame('', $this->readLog());
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testSlowRequestDoesNotRestoreCookieOfDestroyedId(string $stage): void
    {
        $id = $this->logIn($stage === 'shadow' ? null : $stage);
        $logOut = fn () => $this->visit($id, static fn (Store $session) => $session->invalidate(), $this->configure($stage));

        self::assertSame([], $this->visit($id, $logOut, $this->configure($stage)));
        self::assertFalse($this->client()->sessionExists($id, $this->prefix));
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testOtherVisitorIsReadWithoutLock(string $stage): void
    {
        $this->locking = true;
        $otherId = $this->logIn($stage);

        $this->visit(null, function (Store $session) use ($otherId): void {
            self::assertStringContainsString('login_web', $session->getHandler()->read($otherId));
            $locks = array_column($this->client()->heldLocks(), 'name');
            self::assertContains(SessionHandle::of($session->getId()), $locks);
            self::assertNotContains(SessionHandle::of($otherId), $locks);
        }, $this->configure($stage));
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testLoginThatKeepsItsIdReachesBothStores(string $stage): void
    {
        $id = $this->logIn($stage);

        $this->visit($id, static function (Store $session) use ($id): void {
            $session->migrate(true);
            $session->setId($id);
        }, $this->configure($stage));

        self::assertStringContainsString('login_web', file_get_contents("$this->directory/$id"));
        self::assertStringContainsString('login_web', $this->client()->openSession($id, prefix: $this->prefix)->data);
    }

    public function testLiveKeepsPollFromUndoingLogoutInOldStore(): void
    {
        $id = $this->logIn('live');
        $logOut = fn () => $this->visit($id, static fn (Store $session) => $session->invalidate(), $this->configure('live'));

        $this->visit($id, $logOut, $this->configure('live'));

        self::assertFileDoesNotExist("$this->directory/$id");
    }

    public function testLiveRevertsRejectedWriteOfCommand(): void
    {
        $id = $this->logIn('live');
        $command = $this->createApplication($this->configure('live'))->make('session')->driver();
        $command->setId($id);
        $command->start();
        $this->visit($id, static fn (Store $session) => $session->invalidate(), $this->configure('live'));

        $command->put('cart', 1);
        $command->save();

        self::assertFileDoesNotExist("$this->directory/$id");
    }

    public function testTrialOutlastsHungDaemon(): void
    {
        $id = $this->logIn(null);
        $daemon = Daemon::start();
        $daemon->pause();
        $config = ['coatcheck.dsn' => "$daemon->socket?timeout=20"] + $this->configure('trial');

        try {
            foreach (range(1, 3) as $count) {
                $this->visit($id, static fn (Store $session) => self::assertSame($count, $session->increment('cart')), $config);
                Client::endRequest();
            }
            $daemon->resume();
            $this->visit($id, static fn (Store $session) => $session->getHandler()->userSessions(7)->endOthers(), $config);
        } finally {
            TestEnvironment::resumeTrial($daemon->socket);
        }

        self::assertStringContainsString('"cart";i:3', file_get_contents("$this->directory/$id"));
        self::assertStringMatchesFormat('[%s] coatcheck migration (trial): failed to reach coatcheck; %s', trim($this->readLog()));
    }

    public function testCustomDriverIsWrapped(): void
    {
        $site = new Site($this->createApplication(['session.driver' => 'custom'] + $this->configure('shadow')));
        $old = new ArraySessionHandler(10);
        $site->app->make('session')->extend('custom', fn () => $old);

        $id = $site->handle(null, static fn (Store $session) => $session->put('cart', 1))['laravel_session'];

        self::assertStringContainsString('cart', $old->read($id));
        self::assertSame($old->read($id), $this->client()->openSession($id, prefix: $this->prefix)->data);
    }

    /** Otherwise the database driver would update a row that does not exist, and lose the login. */
    public function testOldStoreLearnsThatRegeneratedSessionIsNew(): void
    {
        // See setUpBeforeClass() for the warning.
        $old = @new class (10) extends ArraySessionHandler implements ExistenceAwareInterface {
            public bool $exists = true;

            public function setExists($value): static
            {
                $this->exists = $value;
                return $this;
            }
        };
        $site = new Site($this->createApplication(['session.driver' => 'custom'] + $this->configure('shadow')));
        $site->app->make('session')->extend('custom', fn () => $old);

        $site->handle(null, static fn (Store $session) => $session->regenerate());

        self::assertFalse($old->exists);
    }

    public function testNothingIsWrappedWithoutStageOrStore(): void
    {
        self::assertSame(Store::class, $this->createApplication($this->configure(''))->make('session')->driver()::class);
        $app = $this->createApplication(['session.driver' => 'array'] + $this->configure('live'));
        self::assertInstanceOf(ArraySessionHandler::class, $app->make('session')->getHandler());
    }

    public function testUnusableSetupsAreRejected(): void
    {
        $setups = [
            'valid stages are trial, shadow and live' => ['coatcheck.migration.stage' => 'dual'],
            'valid drivers are file' => ['session.driver' => 'cookie'],
            'from coatcheck to itself' => ['session.driver' => 'coatcheck'],
        ];
        foreach ($setups as $message => $config) {
            $visit = fn () => $this->visit(null, static fn () => null, $config + $this->configure('live'));
            self::assertStringContainsString($message, Thrown::by($visit, InvalidArgumentException::class)->getMessage());
        }
        $custom = new class ($this->app) extends SessionManager {
        };
        Thrown::by(static fn () => CoatcheckSessionManager::replaceDefault($custom, isMigrating: true), InvalidArgumentException::class);
    }

    public function testStatusShowsStage(): void
    {
        $command = new StatusCommand();
        $command->setLaravel($this->createApplication($this->configure('shadow')));
        $command->getLaravel()->instance('env', 'production');
        $tester = new CommandTester($command);

        self::assertSame(0, $tester->execute([]));
        self::assertMatchesRegularExpression('/migration_stage\W+shadow/', $tester->getDisplay());
        self::assertStringNotContainsString('SESSION_DRIVER', $tester->getDisplay());
    }

    /** @return array<string, mixed> */
    private function configure(?string $stage): array
    {
        touch("$this->directory.log");
        ini_set('error_log', "$this->directory.log"); // PHPUnit 12 replaces the setting after setUp()
        return ['session.driver' => 'file', 'session.files' => $this->directory, 'coatcheck.migration.stage' => $stage];
    }

    private function logIn(?string $stage): string
    {
        $logIn = static fn (Store $session, Application $app) => $app->make('auth')->login(new GenericUser(['id' => 7, 'password' => 'hash']));
        return $this->visit(null, $logIn, $this->configure($stage))['laravel_session'];
    }

    private function readLog(): string
    {
        return file_get_contents("$this->directory.log");
    }
}
