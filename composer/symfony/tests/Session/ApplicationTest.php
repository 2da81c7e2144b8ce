<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Token;
use Coatcheck\Symfony\Session\SessionRegistry;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Filesystem\Filesystem;

/**
 * Tests sessions in an application with SecurityBundle. Each request runs in its own process.
 */
final class ApplicationTest extends TestCase
{
    use ClientTestTrait;

    private const PREFIX = 'accounts';

    /** Shared by the tests, which thus compile each configuration once. */
    private static string $directory;

    /** @var array<string, mixed> see AccountKernel */
    private array $config = ['coatcheck' => ['session' => ['prefix' => self::PREFIX]]];

    /** @var array<string, string> */
    private array $ini;

    /** @var array<string, string> the session cookie of each browser */
    private array $cookies = [];

    private string $stage = '';

    public static function setUpBeforeClass(): void
    {
        self::$directory = getenv('COATCHECK_TEST_DIR') . '/accounts';
        mkdir(self::$directory);
    }

    public static function tearDownAfterClass(): void
    {
        (new Filesystem())->remove(self::$directory);
    }

    protected function setUp(): void
    {
        $socket = Daemon::sharedSocket();
        $this->ini = extension_loaded('coatcheck') ? Ini::extension($socket) : ['coatcheck.socket' => $socket];
        file_put_contents(self::$directory . '/log', '');
        self::client()->call('session.end', ['prefix' => self::PREFIX, 'all' => true]);
    }

    /** @return array<string, array{array<string, mixed>}> */
    public static function configurations(): array
    {
        return [
            'service' => [[]],
            'merge mode' => [['coatcheck' => ['session' => ['locking' => 'merge']]]],
            'encrypted' => [['encrypt' => true]],
            'DSN' => [[
                'coatcheck' => ['dsn' => '/nonexistent/coatcheck.sock', 'session' => ['prefix' => 'other']],
                'session' => ['handler_id' => 'coatcheck://%env(SOCKET)%?prefix=' . self::PREFIX],
            ]],
        ];
    }

    /**
     * @dataProvider configurations
     *
     * @param array<string, mixed> $config
     */
    #[DataProvider('configurations')]
    public function testUserCanEndOtherSessions(array $config): void
    {
        TestEnvironment::skipInQuickTier();
        if (isset($config['encrypt'])) {
            TestEnvironment::requirePhpExtensions('sodium');
        }
        $this->config = array_replace_recursive($this->config, $config);
        $this->request('laptop', '/public/set', ['set' => ['cart' => '1']]);
        $anonymousId = $this->cookies['laptop'];
        $this->logIn('laptop', 'alice');
        $this->logIn('phone', 'alice');
        $this->logIn('desktop', 'bob');
        self::assertNotSame($anonymousId, $this->cookies['laptop']);
        self::assertSame([2, 1], $this->countSessions());
        self::assertSame(isset($config['encrypt']), !str_contains($this->readStoredData('phone'), 'alice'));

        self::assertStringEndsWith('[1]', $this->request('laptop', '/public/endOthers', ['user' => 'alice']));

        self::assertSame(['alice', null, 'bob'], array_map($this->whoami(...), ['laptop', 'phone', 'desktop']));
    }

    public function testLogoutWithoutInvalidationRemovesLabel(): void
    {
        $this->logIn('laptop', 'alice');
        $this->request('laptop', '/shop/set', ['set' => ['cart' => '1']]);
        self::assertSame([1, 0], $this->countSessions());
        $this->request('laptop', '/shop/logout');
        self::assertStringContainsString('cart', $this->readStoredData('laptop'));
        self::assertSame([0, 0], $this->countSessions());
    }

    public function testImpersonationBelongsToRealUser(): void
    {
        $this->logIn('laptop', 'alice');
        $this->request('laptop', '/shop/whoami', ['_switch_user' => 'bob']);
        self::assertSame('bob', $this->whoami('laptop'));
        self::assertSame([1, 0], $this->countSessions());

        self::createRegistry()->userSessions('alice')->endAll();

        self::assertNull($this->whoami('laptop'));
    }

    public function testFirstFirewallWithTokenLabelsSession(): void
    {
        $this->logIn('laptop', 'alice', 'admin');
        $this->logIn('laptop', 'bob', 'shop');
        self::assertSame([1, 0], $this->countSessions());
        $this->request('laptop', '/admin/logout');
        self::assertSame([0, 1], $this->countSessions());
    }

    public function testUserWhoDoesNotLabelSessionsIsRefused(): void
    {
        $this->logIn('laptop', 'alice', 'admin');
        $this->logIn('laptop', 'bob', 'shop');

        foreach ([['user' => 'bob', 'start' => '1'], ['as' => 'stranger']] as $query) {
            self::assertStringContainsString('coatcheck.session.firewall_contexts', $this->request('laptop', '/public/endOthers', $query));
        }
        self::assertSame([1, 0], $this->countSessions());
        self::assertStringEndsWith('[0]', $this->request('laptop', '/public/endOthers', ['user' => 'alice', 'start' => '1']));
        self::assertStringEndsWith('[1]', $this->request('phone', '/public/endOthers', ['user' => 'alice', 'as' => 'object']));
    }

    public function testIdleImportedSessionsAreEnded(): void
    {
        $this->logIn('laptop', 'alice');
        $this->logIn('desktop', 'bob');
        $this->logIn('impersonator', 'bob');
        $this->request('impersonator', '/shop/whoami', ['_switch_user' => 'alice']);
        $sessions = array_map($this->readStoredData(...), ['laptop', 'desktop', 'impersonator']);
        self::client()->call('session.end', ['prefix' => self::PREFIX, 'all' => true]);
        foreach ($sessions as $data) {
            self::client()->call('session.import', ['id' => Token::random(), 'prefix' => self::PREFIX, 'data' => $data, 'ttl_ms' => 600_000]);
        }

        self::assertStringEndsWith('[1]', $this->request('phone', '/public/endOthers', ['user' => 'alice']));
        self::assertStringEndsWith('[2]', $this->request('phone', '/public/endOthers', ['user' => 'bob']));
    }

    public function testFirewallContextsCanBeRestricted(): void
    {
        $this->config['coatcheck']['session']['firewall_contexts'] = ['shop'];
        $this->logIn('laptop', 'alice', 'admin');
        self::assertSame([0, 0], $this->countSessions());
        $this->logIn('laptop', 'bob', 'shop');
        self::assertSame([0, 1], $this->countSessions());
    }

    public function testLabelKeyReplacesToken(): void
    {
        $this->config['coatcheck']['session']['label_key'] = 'account.owner';
        $this->logIn('laptop', 'alice');
        self::assertSame([0, 0], $this->countSessions());
        $this->request('laptop', '/shop/set', ['set' => ['account' => ['owner' => 'bob']]]);
        self::assertSame([0, 1], $this->countSessions());
    }

    public function testUnchangedSessionIsLabelledOutsideFirewall(): void
    {
        $this->config['session'] = ['metadata_update_threshold' => 3600];
        $this->logIn('laptop', 'alice');
        $data = $this->readStoredData('laptop');
        $this->importSession('imported', $data);
        self::assertSame([1, 0], $this->countSessions());

        $this->request('imported', '/public/set');

        self::assertSame($data, $this->readStoredData('imported'));
        self::assertSame([2, 0], $this->countSessions());
    }

    public function testUnreadableTokenKeepsLabelAndWrite(): void
    {
        $this->logIn('laptop', 'alice');
        foreach (['O:7:"Missing":0:{}', 'corrupt'] as $token) {
            $this->request('laptop', '/public/set', ['set' => ['_security_shop' => $token]]);
            self::assertStringContainsString($token, $this->readStoredData('laptop'));
            self::assertSame([1, 0], $this->countSessions());
        }
        self::assertSame(2, substr_count(file_get_contents(self::$directory . '/log'), 'Failed to label session'));
        self::assertNull($this->whoami('laptop'));
        self::assertSame([0, 0], $this->countSessions());
    }

    public function testOtherAttributesAreNotUnserialized(): void
    {
        $this->logIn('laptop', 'alice');
        preg_match('/"_security_shop";s:\d+:"(.*\})";\}/s', $this->readStoredData('laptop'), $token);
        $this->request('attacker', '/public/set', ['set' => ['_security_answer' => $token[1]]]);
        self::assertSame([1, 0], $this->countSessions());
        $this->request('attacker', '/public/set', ['set' => ['_security_shop' => $token[1]]]);
        self::assertSame([2, 0], $this->countSessions(), 'the token must be valid');
    }

    public function testMergedWriteDoesNotRestoreLabelAfterLogout(): void
    {
        $this->config['coatcheck']['session'] += ['locking' => 'merge', 'merge_keys' => ['seen', '_security_shop']];
        $this->logIn('laptop', 'alice');
        $this->request('laptop', '/public/set', ['set' => ['cart' => '1']]);
        $resume = self::$directory . '/resume';
        $slow = $this->startRequest('laptop', '/public/set', ['set' => ['seen' => '1'], 'until' => $resume]);
        Daemon::eventually('the request has read the session', static fn () => file_exists("$resume.awaited"));
        $id = $this->cookies['laptop'];
        $this->request('laptop', '/shop/logout');
        touch($resume);
        $slow->wait();

        // Since Symfony 7.4.28 and 8.1.16, every logout changes the ID, and so discards the slow request's write.
        $keepsId = Kernel::VERSION_ID < 70428 || (Kernel::VERSION_ID >= 80000 && Kernel::VERSION_ID < 80116);
        self::assertSame($keepsId, self::client()->sessionExists($id, self::PREFIX));
        self::assertSame($keepsId, str_contains($this->readStoredData('laptop'), 'seen'));
        self::assertStringContainsString('cart', $this->readStoredData('laptop'));
        self::assertSame([0, 0], $this->countSessions());
    }

    /** @return array<string, array{array<string, mixed>, array<string, string>}> */
    public static function encodings(): array
    {
        return [
            'plain' => [[], []],
            'encrypted' => [['encrypt' => true], []],
            'igbinary' => [[], ['session.serialize_handler' => 'igbinary']],
            "the extension's handler" => [['session' => ['handler_id' => null]], ['session.save_handler' => 'coatcheck']],
        ];
    }

    /**
     * @dataProvider encodings
     *
     * @param array<string, mixed> $config
     * @param array<string, string> $ini
     */
    #[DataProvider('encodings')]
    public function testSlowPageThatOnlyReadsErasesNothing(array $config, array $ini): void
    {
        if ($config + $ini !== []) {
            TestEnvironment::skipInQuickTier();
        }
        if (isset($ini['session.save_handler'])) {
            $this->ini = Ini::extension(Daemon::sharedSocket()) + $this->ini;
        } elseif ($config + $ini !== []) {
            TestEnvironment::requirePhpExtensions(isset($config['encrypt']) ? 'sodium' : current($ini));
        }
        $this->config = array_replace_recursive($this->config, $config);
        $this->ini += $ini + ['coatcheck.lock_wait' => '0', 'coatcheck.prefix' => self::PREFIX, 'session.save_path' => ''];
        $this->request('laptop', '/public/set', ['set' => ['n' => '1']]);
        $savedAt = time();
        Daemon::eventually("Symfony's timestamp advances", static fn () => time() > $savedAt);
        $barrier = self::$directory . '/' . uniqid();
        $slow = $this->startPausedRequest('laptop', $barrier, []);
        $this->request('laptop', '/public/set', ['set' => ['cart' => '1']]);
        $saved = $this->readStoredData('laptop');

        touch($barrier);
        $slow->wait();

        self::assertNotSame('', $saved);
        self::assertSame($saved, $this->readStoredData('laptop'));
        self::assertStringNotContainsString('Failed to write', file_get_contents(self::$directory . '/log'));
    }

    public function testPhpIniSetsLockPolicyUnlessBundleOverridesIt(): void
    {
        $this->ini += ['coatcheck.lock_failure' => 'fail', 'coatcheck.lock_wait' => '0'];
        $this->logIn('laptop', 'alice');
        $holder = self::client();
        $holder->openSession($this->cookies['laptop'], $token = Token::random(), prefix: self::PREFIX);

        $response = $this->startRequest('laptop', '/shop/whoami')->wait();
        self::assertStringContainsString('Status: 500', $response);
        $otherCookie = "/Set-Cookie: PHPSESSID=(?!{$this->cookies['laptop']})/";
        self::assertDoesNotMatchRegularExpression($otherCookie, $response, 'the error must not log the user out');

        $this->config['coatcheck']['session']['lock_failure'] = 'readonly';
        self::assertSame('alice', $this->whoami('laptop'));
        $holder->releaseSession($this->cookies['laptop'], $token, self::PREFIX);
    }

    /** @return array<string, array{bool}> */
    public static function encryptionModes(): array
    {
        return ['plain' => [false], 'encrypted' => [true]];
    }

    /** @dataProvider encryptionModes */
    #[DataProvider('encryptionModes')]
    public function testMigrationCopiesUnchangedSessionsBothWays(bool $isEncrypted): void
    {
        TestEnvironment::skipInQuickTier();
        if ($isEncrypted) {
            TestEnvironment::requirePhpExtensions('sodium');
            $this->config['encrypt'] = true;
        }
        $this->migrateFromFiles();
        $this->logIn('laptop', 'alice');
        $file = self::$directory . "/sess_{$this->cookies['laptop']}";
        self::assertSame([0, 0], $this->countSessions());

        foreach (['shadow', 'live'] as $this->stage) {
            $this->request('laptop', '/public/set');
            self::assertStringEqualsFile($file, $this->readStoredData('laptop'));
            self::assertSame($isEncrypted, !str_contains($this->readStoredData('laptop'), 'alice'));
            self::assertSame('alice', $this->whoami('laptop'));
            self::assertSame([1, 0], $this->countSessions());
            unlink($file);
        }
        self::assertStringEndsWith('[1]', $this->request('phone', '/public/endOthers', ['user' => 'alice']));
    }

    public function testMigrationFromFilesReplacesMalformedCookie(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->migrateFromFiles();
        // A trial comes last, because its pause skips the rest of the test.
        foreach (['', 'shadow', 'live', 'trial'] as $this->stage) {
            $this->assertMalformedCookiesAreReplaced();
        }
    }

    public function testExtensionReplacesMalformedCookie(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->migrateFromFilesInExtension();
        foreach (['files', 'coatcheck_migration', 'coatcheck'] as $this->ini['session.save_handler']) {
            $this->assertMalformedCookiesAreReplaced();
        }
    }

    public function testMigrationRejectsHandlersOfExtension(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->migrateFromFilesInExtension();
        $this->logIn('laptop', 'alice');
        self::assertSame('alice', $this->whoami('laptop'));

        $this->stage = 'shadow';
        $errors = ['coatcheck_migration' => 'cannot migrate sessions twice', 'coatcheck' => 'from coatcheck to itself'];
        foreach ($errors as $handler => $error) {
            $this->ini['session.save_handler'] = $handler;
            self::assertStringContainsString('Status: 500', $this->startRequest('laptop', '/shop/whoami')->wait());
            self::assertStringContainsString($error, file_get_contents(self::$directory . '/log'));
        }
    }

    public function testMigrationSetsNoCookieOnAnonymousPage(): void
    {
        $this->migrateFromFiles();
        foreach (['', 'trial', 'shadow', 'live'] as $this->stage) {
            self::assertStringNotContainsString('Set-Cookie', $this->request('laptop', '/public/set'), $this->stage);
        }
        $this->assertCoatcheckLoggedNothing();
    }

    public function testMigrationLogsNoFailureForWriteBesideLogout(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->migrateFromFiles();
        foreach (['shadow' => '/failed/i', 'live' => '/coatcheck migration/'] as $this->stage => $failure) {
            $this->logIn($this->stage, 'alice');
            $barrier = self::$directory . "/write-in-$this->stage";
            $writer = $this->startPausedRequest($this->stage, $barrier);
            self::client()->destroySession($this->cookies[$this->stage], prefix: self::PREFIX);
            touch($barrier);
            $writer->wait();

            self::assertDoesNotMatchRegularExpression($failure, file_get_contents(self::$directory . '/log'));
        }
    }

    public function testMigrationSendsLogoutOfWaiterToOldStore(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->migrateFromFiles();
        $holder = self::client();
        foreach (['invalidate', 'clear'] as $logout) {
            foreach (['shadow', 'live'] as $this->stage) {
                $this->logIn('laptop', 'alice');
                $id = $this->cookies['laptop'];
                $holder->openSession($id, 'token', prefix: self::PREFIX);
                $waiter = $this->startRequest('laptop', '/public/set', ['then' => $logout]);
                Daemon::eventually('the request waits', static fn () => $holder->status()['waiters'] === 1);
                // The file remains, as if the holder had restarted the session.
                $holder->destroySession($id, 'token', self::PREFIX);

                self::assertStringEndsWith('[]', $waiter->wait());
                self::assertFileDoesNotExist(self::$directory . "/sess_$id", "$logout in $this->stage");
            }
        }
        self::assertStringNotContainsStringIgnoringCase('failed', file_get_contents(self::$directory . '/log'));
    }

    public function testTrialWaitsForNoLock(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->migrateFromFiles();
        $this->logIn('laptop', 'alice');
        $id = $this->cookies['laptop'];
        $holder = self::client();
        $opened = $holder->openSession($id, 'token', prefix: self::PREFIX);
        $this->stage = 'trial';

        $writer = $this->startPausedRequest('laptop', self::$directory . '/conflict');
        $holder->commitSession($id, $opened->fencingToken, 'other', 60, 'token', prefix: self::PREFIX);
        touch(self::$directory . '/conflict');
        $writer->wait();

        self::assertStringContainsString('cart', file_get_contents(self::$directory . "/sess_$id"));
        $log = file_get_contents(self::$directory . '/log');
        TestEnvironment::skipIfTrialTimedOut($log);
        self::assertDoesNotMatchRegularExpression('/failed|block|timed out/i', $log);
    }

    public function testHandlerIsNotWrappedWithoutStage(): void
    {
        $this->config['coatcheck']['migration'] = ['stage' => '%env(default::STAGE)%'];
        $this->logIn('laptop', 'alice');
        self::assertStringContainsString('alice', $this->readStoredData('laptop'));
    }

    /** Starts a request that has read its session, and changes it once the barrier file exists. */
    /** @param array<string, mixed> $attributes */
    private function startPausedRequest(string $browser, string $barrier, array $attributes = ['cart' => 1]): CgiRequest
    {
        $request = $this->startRequest($browser, '/public/set', ['until' => $barrier, 'set' => $attributes]);
        Daemon::eventually('the request pauses', static fn () => file_exists("$barrier.awaited"));
        return $request;
    }

    private function migrateFromFiles(): void
    {
        array_map(rmdir(...), glob(self::$directory . '/coatcheck-trial-*')); // ends an earlier test's pause
        $this->config['coatcheck']['migration'] = ['stage' => '%env(default::STAGE)%'];
        $this->config['session'] = [
            'handler_id' => 'session.handler.native_file', 'save_path' => self::$directory, 'metadata_update_threshold' => 3600,
        ];
    }

    private function migrateFromFilesInExtension(): void
    {
        $this->migrateFromFiles();
        $this->config['session'] = ['handler_id' => null];
        $this->ini = Ini::extension(Daemon::sharedSocket()) + [
            'session.save_handler' => 'coatcheck_migration',
            'session.save_path' => self::$directory,
            'coatcheck.migration_handler' => 'files',
            'coatcheck.migration_stage' => 'shadow',
        ];
    }

    private function assertMalformedCookiesAreReplaced(): void
    {
        $tooLongForFileName = str_repeat('a', 251);
        foreach (['not_a.session!', 'short', $tooLongForFileName, str_repeat('a', 300)] as $id) {
            $this->cookies['laptop'] = $id;
            $this->request('laptop', '/public/set', ['set' => ['cart' => '1']]);
            self::assertNotSame($id, $this->cookies['laptop']);
        }
        $this->assertCoatcheckLoggedNothing();
    }

    private function assertCoatcheckLoggedNothing(): void
    {
        $log = file_get_contents(self::$directory . '/log');
        TestEnvironment::skipIfTrialTimedOut($log);
        self::assertStringNotContainsString('coatcheck', $log);
    }

    private static function createRegistry(): SessionRegistry
    {
        return new SessionRegistry(self::client(), self::PREFIX);
    }

    /** @return list<int> the number of Alice's sessions, and of Bob's */
    private function countSessions(): array
    {
        return array_map(static fn (string $user) => count(self::createRegistry()->userSessions($user)->list()), ['alice', 'bob']);
    }

    private function readStoredData(string $browser): string
    {
        return self::client()->openSession($this->cookies[$browser], prefix: self::PREFIX)->data;
    }

    /** Stores a session without a label. */
    private function importSession(string $browser, string $data): void
    {
        $id = $this->cookies[$browser] = bin2hex(random_bytes(16));
        $fencingToken = self::client()->openSession($id, prefix: self::PREFIX)->fencingToken;
        self::client()->commitSession($id, $fencingToken, $data, 1000, prefix: self::PREFIX);
    }

    private function logIn(string $browser, string $user, string $firewall = 'shop'): void
    {
        $this->request($browser, "/$firewall/login", ['_username' => $user, '_password' => 'secret']);
    }

    private function whoami(string $browser): ?string
    {
        [, $body] = explode("\r\n\r\n", $this->request($browser, '/shop/whoami'), 2);
        return json_decode($body, flags: JSON_THROW_ON_ERROR)[0];
    }

    /**
     * Returns the headers and body of a successful response, and stores its cookie.
     *
     * @param array<string, mixed> $query
     */
    private function request(string $browser, string $path, array $query = []): string
    {
        $response = $this->startRequest($browser, $path, $query)->wait();
        self::assertDoesNotMatchRegularExpression('/Status: [45]|Fatal error/', $response, file_get_contents(self::$directory . '/log'));
        if (preg_match_all('/^Set-Cookie: PHPSESSID=([^;]*)/m', $response, $cookies) > 0) {
            $this->cookies[$browser] = end($cookies[1]);
        }
        return $response;
    }

    /** @param array<string, mixed> $query */
    private function startRequest(string $browser, string $path, array $query = []): CgiRequest
    {
        $cookie = isset($this->cookies[$browser]) ? "PHPSESSID={$this->cookies[$browser]}" : '';
        return CgiRequest::start(__DIR__ . '/Fixtures/account.php', $query, $cookie, [
            'ROUTE' => $path,
            'CONFIG' => json_encode($this->config),
            'DIRECTORY' => self::$directory,
            'TMPDIR' => self::$directory, // for a trial's marker
            'STAGE' => $this->stage,
            'SOCKET' => Daemon::sharedSocket(),
            'SHELL_VERBOSITY' => '1', // makes the default logger report warnings
            'COATCHECK_TEST_AUTOLOAD' => (string) getenv('COATCHECK_TEST_AUTOLOAD'),
        ], $this->ini + ['display_errors' => '0']);
    }
}
