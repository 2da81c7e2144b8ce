<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Session\Handler;
use Coatcheck\Session\Settings;
use PHPUnit\Framework\TestCase;

/**
 * The settings have the same names, defaults and values as the extension's.
 */
final class SettingsTest extends TestCase
{
    public function testDefaultsMatchExtension(): void
    {
        $settings = new Settings();
        $session = $settings->session;
        self::assertSame(ini_get('coatcheck.socket') ?: '/run/coatcheck/coatcheck.sock', $settings->socket);
        $connection = new ConnectOptions($settings->socket, $settings->connection);
        self::assertSame([1.0, 5.0], [$connection->connectTimeoutSeconds, $connection->timeoutSeconds]);
        self::assertSame(
            ['', 'on', null, 30.0, 'unlocked', 1440.0],
            [
                $session->prefix, $session->locking, $session->leaseSeconds, $session->waitSeconds, $session->lockFailure,
                $session->ttlSeconds(),
            ],
        );
    }

    public function testRejectsCommentInKeyPath(): void
    {
        self::assertSame('user \#1', (new Settings(['label_key' => 'user \#1']))->session->labelKey);
        $this->expectExceptionMessage('"#" starts no comment');
        new Settings(['label_key' => 'user_id # note']);
    }

    public function testRecommendsDirectoryInPlaceOfRedisAddress(): void
    {
        $this->expectExceptionMessage('a directory that only this site uses');
        Settings::withSavePath([], 'tcp://redis:6379');
    }

    public function testInvalidIniSocketFailsFirstUseButNoTrial(): void
    {
        $code = <<<'PHP'
            require $argv[1];
            $client = Coatcheck\Client\Client::connect();
            try {
                $client->get('key');
            } catch (Coatcheck\ConnectionException $exception) {
                echo 'thrown: ', $exception->getMessage();
            }
            $trial = new Coatcheck\Session\Handler(stage: Coatcheck\Client\Migration\Stage::Trial);
            echo json_encode($trial->open('', 'PHPSESSID'));
            PHP;
        foreach (['unix:/run/shop.sock', ''] as $socket) {
            $ini = extension_loaded('coatcheck') ? Ini::extension($socket) : ['coatcheck.socket' => $socket];
            $ini += ['coatcheck.prefix' => str_repeat('p', 256), 'error_log' => '/dev/null'];
            $command = [PHP_BINARY, ...Ini::options($ini), '-r', $code, __DIR__ . '/autoload.php'];
            $output = shell_exec(implode(' ', array_map(escapeshellarg(...), $command)));
            self::assertStringStartsWith("thrown: coatcheck.socket = \"$socket\" is invalid", $output);
            self::assertStringEndsWith('true', $output);
        }
    }

    public function testSocketDefaultsToIniSetting(): void
    {
        $code = <<<'PHP'
            require $argv[1];
            Coatcheck\Session\register();
            echo json_encode([session_start(), Coatcheck\Client\Client::connect()->ping(), Coatcheck\Client\Client::connect('')->ping()]);
            PHP;
        $socket = Daemon::sharedSocket();
        $ini = extension_loaded('coatcheck') ? Ini::extension($socket) : ['coatcheck.socket' => $socket];
        $command = [PHP_BINARY, ...Ini::options($ini), '-r', $code, __DIR__ . '/autoload.php'];
        self::assertStringEndsWith('[true,true,true]', shell_exec(implode(' ', array_map(escapeshellarg(...), $command))));
    }

    public function testPhpIniSuppliesEveryDefault(): void
    {
        $code = <<<'PHP'
            require $argv[1];
            foreach ([[], ['lock_failure' => 'readonly', 'timeout_ms' => 3000]] as $options) {
                $settings = new Coatcheck\Session\Settings($options);
                $connection = new Coatcheck\Client\ConnectOptions($settings->socket, $settings->connection);
                $timeoutMs = 1000 * $connection->timeoutSeconds;
                echo implode(' ', array_filter(get_object_vars($settings->session))), " $connection->connectTimeoutSeconds $timeoutMs\n";
            }
            PHP;
        $ini = [
            'coatcheck.prefix' => 'shop', 'coatcheck.session_locking' => 'Off', 'coatcheck.lock_lease' => '7',
            'coatcheck.lock_wait' => '8', 'coatcheck.lock_failure' => 'fail', 'coatcheck.merge_keys' => 'seen',
            'coatcheck.label_key' => 'user', 'coatcheck.connect_timeout_ms' => '250', 'coatcheck.timeout_ms' => '2000',
        ] + (extension_loaded('coatcheck') ? Ini::extension('/a.sock') : []);
        $command = [PHP_BINARY, ...Ini::options($ini), '-r', $code, __DIR__ . '/autoload.php'];
        self::assertSame(
            "shop off 7 8 fail seen user 0.25 2000\nshop off 7 8 readonly seen user 0.25 3000\n",
            shell_exec(implode(' ', array_map(escapeshellarg(...), $command))),
        );
    }

    public function testAcceptsIniStyleStrings(): void
    {
        $values = [
            ['lock_wait', '0', 'waitSeconds', 0.0], ['lock_wait', 0.25, 'waitSeconds', 0.25],
            ['lock_lease', '0.5', 'leaseSeconds', 0.5], ['lock_failure', 'READONLY', 'lockFailure', 'readonly'],
            ['session_locking', 'Off', 'locking', 'off'], ['session_locking', '0', 'locking', 'off'],
            ['session_locking', true, 'locking', 'on'], ['session_locking', 'Merge', 'locking', 'merge'],
        ];
        foreach ($values as [$name, $value, $property, $expected]) {
            self::assertSame($expected, (new Settings([$name => $value]))->session->$property);
        }
        self::assertSame('/run/other.sock', (new Settings(['socket' => 'unix:///run/other.sock']))->socket);
    }

    public function testInvalidValueErrorNamesOption(): void
    {
        $values = [
            ['lock_wait', '-1'], ['lock_wait', 'soon'], ['lock_wait', 1e9], ['lock_lease', '0'],
            ['lock_lease', 0.0001], ['timeout_ms', '0'], ['timeout_ms', '0.5'], ['timeout_ms', 'fast'],
            ['connect_timeout_ms', -3], ['lock_failure', 'panic'], ['socket', 'relative.sock'],
            ['socket', '/' . str_repeat('x', 107)], ['prefix', str_repeat('p', 256)], ['session_locking', 'enabled'],
            ['session_locking', ''], ['lock_wiat', 5], ['transport', 'pigeon'],
        ];
        foreach ($values as [$name, $value]) {
            $rejection = Thrown::by(static fn () => new Handler([$name => $value]), InvalidArgumentException::class);
            self::assertStringContainsString($name, $rejection->getMessage());
        }
        foreach ([0, 'long', -1] as $ttl) {
            Thrown::by(static fn () => new SessionOptions(['ttl' => $ttl]), InvalidArgumentException::class);
        }
    }

    public function testSavePathOverridesOptions(): void
    {
        $given = ['socket' => '/a.sock', 'prefix' => 'given', 'lock_wait' => 1];
        $settings = Settings::withSavePath($given, 'unix:///b.sock?prefix=a%26b&lock_failure=fail');
        self::assertSame(
            ['/b.sock', 'a&b', 'fail', 1.0],
            [
                $settings->socket, $settings->session->prefix, $settings->session->lockFailure,
                $settings->session->waitSeconds,
            ],
        );
        self::assertSame('/a.sock', Settings::withSavePath($given, '')->socket);
        self::assertSame('/a.sock', Settings::withSavePath($given, '/tmp')->socket);
        self::assertSame('/a.sock', Settings::withSavePath($given, 'unix://?lock_wait=2')->socket);
        self::assertSame('/srv/b//given', Settings::withSavePath($given, '/srv/b')->session->prefix);
        $rejection = Thrown::by(
            static fn () => Settings::withSavePath($given, 'unix:///b.sock?prefix'),
            InvalidArgumentException::class,
        );
        self::assertStringContainsString('option prefix requires a value', $rejection->getMessage());
    }

    public function testSavePathErrorsMatchExtension(): void
    {
        $queries = [
            'prefix', 'unknown=1', 'socket=/a', 'lock_wait=soon', 'lock_lease=0', 'lock_failure=panic',
            'session_locking=maybe', 'timeout_ms=0.5', 'connect_timeout_ms=0',
            'prefix=' . str_repeat('p', 256), 'merge_keys=' . str_repeat('k', 1025),
        ];
        foreach ($queries as $query) {
            $path = "unix:///b.sock?$query";
            $native = shell_exec(implode(' ', array_map(escapeshellarg(...), [
                PHP_BINARY, '-n', '-d', 'extension=' . TestEnvironment::requireExtension(),
                '-d', 'session.save_handler=coatcheck', '-r', 'session_save_path($argv[1]); session_start();', $path,
            ])));
            $rejection = Thrown::by(static fn () => Settings::withSavePath([], $path), InvalidArgumentException::class);
            self::assertStringContainsString("session.save_path: {$rejection->getMessage()} in ", $native);
        }
    }
}
