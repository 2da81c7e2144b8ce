<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use PHPUnit\Framework\Attributes\TestWith;

final class IniSettingsTest extends LaravelTestCase
{
    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testDirectivesApplyUnlessConfigured(bool $hasExtension): void
    {
        $id = bin2hex(random_bytes(20));
        $holder = $this->handler();
        $holder->read($id);
        $ini = ['coatcheck.socket' => Daemon::sharedSocket(), 'coatcheck.lock_wait' => '0', 'coatcheck.lock_failure' => 'fail'];
        $ini += $hasExtension ? Ini::extension(Daemon::sharedSocket()) : [];

        self::assertSame('busy', $this->readInSubprocess($id, $ini, ['locking' => true]));
        self::assertSame('continued', $this->readInSubprocess($id, $ini, ['locking' => true, 'lock_failure' => 'unlocked']));

        // Only the application selects the locking mode.
        self::assertSame('continued', $this->readInSubprocess($id, $ini + ['coatcheck.session_locking' => 'On']));
        self::assertSame('busy', $this->readInSubprocess($id, $ini + ['coatcheck.session_locking' => 'merge'], env: ['COATCHECK_SESSION_LOCKING=true']));
    }

    public function testPublishedConfigurationOverridesNoDirective(): void
    {
        $session = (require __DIR__ . '/../config/coatcheck.php')['session'];
        foreach (['lock_lease', 'lock_wait', 'lock_failure'] as $name) {
            self::assertNull($session[$name], $name);
        }
    }

    /**
     * @param array<string, string> $ini
     * @param array<string, mixed> $settings
     * @param list<string> $env
     */
    private function readInSubprocess(string $id, array $ini, array $settings = [], array $env = []): string
    {
        $command = [
            'env', ...$env, PHP_BINARY, ...Ini::options($ini + ['error_reporting' => (string) (E_ALL & ~E_DEPRECATED)]),
            __DIR__ . '/Support/read-session.php', $id, json_encode($settings + ['prefix' => $this->prefix]),
        ];
        return (string) shell_exec(implode(' ', array_map(escapeshellarg(...), $command)) . ' 2>&1');
    }
}
