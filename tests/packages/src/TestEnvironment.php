<?php

declare(strict_types=1);

namespace Coatcheck\Tests\Packages;

/**
 * Prepares a PHPUnit run, and exports these variables to tests and their subprocesses:
 *
 * - COATCHECK_TEST_DAEMON, COATCHECK_TEST_EXTENSION: the binaries under test. Unless already set,
 *   they default to the build output of this checkout.
 * - COATCHECK_TEST_DIR: a temporary directory, removed on exit.
 * - COATCHECK_TEST_SOCKET: the socket of the suite's shared daemon, stopped on exit.
 */
final class TestEnvironment
{
    /** @throws \RuntimeException if a binary is missing or the daemon does not start */
    public static function setUp(): void
    {
        // Tests that run in a separate process inherit the parent's environment and daemon.
        if (getenv('COATCHECK_TEST_SOCKET') === false) {
            self::locateBinary('COATCHECK_TEST_DAEMON', 'bin/coatcheck');
            self::locateBinary('COATCHECK_TEST_EXTENSION', 'phpext-shim/modules/coatcheck.so');
            self::startSharedDaemon();
        }
        ini_set('coatcheck.socket', Daemon::sharedSocket());
    }

    private static function locateBinary(string $variable, string $defaultPath): void
    {
        $path = getenv($variable) ?: dirname(__DIR__, 3) . "/$defaultPath";
        if (!is_file($path)) {
            throw new \RuntimeException("$path does not exist; run `make build ext` or set $variable");
        }
        putenv("$variable=$path");
    }

    private static function startSharedDaemon(): void
    {
        $directory = sys_get_temp_dir() . '/coatcheck-test-' . bin2hex(random_bytes(4));
        mkdir($directory, 0700);
        putenv("COATCHECK_TEST_DIR=$directory");
        $daemon = Daemon::start();
        putenv("COATCHECK_TEST_SOCKET=$daemon->socket");
        $pid = getmypid();
        register_shutdown_function(static function () use ($daemon, $directory, $pid): void {
            if (getmypid() === $pid) {
                $daemon->kill();
                exec('rm -rf ' . escapeshellarg($directory));
            }
        });
    }
}
