<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\WordPress\Cli\CoatcheckCommand;
use Coatcheck\WordPress\DropIn;
use Coatcheck\WordPress\Installation;
use Coatcheck\WordPress\Settings;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;

final class CommandTest extends CacheTestCase
{
    private string $target;

    protected function setUp(): void
    {
        parent::setUp();
        $this->target = "$this->stateDirectory/object-cache.php";
    }

    protected function tearDown(): void
    {
        unset($GLOBALS['sites'], $GLOBALS['wp_object_cache'], $GLOBALS['no_file_changes']);
    }

    public function testStatusTellsTheDropInsStateAndTheDaemons(): void
    {
        $printed = $this->command('status');
        self::assertMatchesRegularExpression('/^line: Drop-in: +disabled$/m', $printed);
        self::assertMatchesRegularExpression('/^line: Socket: +' . preg_quote($this->socket, '/') . '/m', $printed);
        self::assertMatchesRegularExpression('/^line: To do: +The object cache is still off. Enable it/m', $printed);
        self::assertMatchesRegularExpression('/^line: Memory: +[\d.]+ MiB, no limit$/m', $printed);
        self::assertMatchesRegularExpression('/^line: Test: +A value was written and read in/m', $printed);
        self::assertStringContainsString("Notes:    in $this->stateDirectory\n", $printed);
        $this->stateDirectory .= '/none';
        $this->socket = "$this->stateDirectory/nobody.sock";
        self::assertStringContainsString('Notes:    cannot be written to', $this->command('status'));
    }

    public function testEnableFlushesEverySiteAndPutsTheDropInInPlace(): void
    {
        $GLOBALS['sites'] = [1, 2];
        foreach ([1, 2] as $site) {
            $cache = $this->request($site);
            $cache->set('key', 'older than the database');
            $cache->set('key', 'older than the database', 'users');
            $cache->close();
        }
        self::assertSame("success: The object cache is enabled.\n", $this->command('enable'));
        self::assertFileExists($this->target);
        self::assertFalse($this->request(1)->get('key'));
        self::assertFalse($this->request(2)->get('key'));
        self::assertFalse($this->request(2)->get('key', 'users'));
        self::assertSame("success: The object cache is disabled.\n", $this->command('disable'));
        self::assertFileDoesNotExist($this->target);
    }

    public function testEnableChangesNothingWithoutADaemon(): void
    {
        $this->socket = "$this->stateDirectory/nobody.sock";
        self::assertStringStartsWith('error: nothing was changed', $this->command('enable'));
        self::assertFileDoesNotExist($this->target);
    }

    public function testWhereFilesMayNotBeChangedTheDropInStaysAsItIs(): void
    {
        $GLOBALS['no_file_changes'] = true;
        self::assertStringStartsWith('error: this site allows no changes', $this->command('enable'));
        self::assertFileDoesNotExist($this->target);
        unset($GLOBALS['no_file_changes']);
        $this->command('enable');
        $GLOBALS['no_file_changes'] = true;
        self::assertStringStartsWith('error: this site allows no changes', $this->command('disable'));
        self::assertFileExists($this->target);
    }

    public function testTheDropInOfAnotherPluginStays(): void
    {
        file_put_contents($this->target, $theirs = "<?php\n/*\n * Plugin Name: Another Cache\n */");
        foreach (['enable', 'disable'] as $action) {
            self::assertStringStartsWith("error: $this->target is that of Another Cache", $this->command($action));
        }
        self::assertStringEqualsFile($this->target, $theirs);
        self::assertStringContainsString('"Another Cache". Disable it there', $this->command('status'));
    }

    public function testFlushIsOfThisSiteUnlessTheNetworkIsMeant(): void
    {
        $GLOBALS['sites'] = [2, 3];
        foreach ([2, 3] as $site) {
            $this->request($site)->set('key', 'value');
        }
        self::assertSame("success: The cache is empty.\n", $this->command('flush'));
        self::assertFalse($this->request(2)->get('key'));
        self::assertSame('value', $this->request(3)->get('key'));
        $this->command('flush', [], ['network' => true]);
        self::assertFalse($this->request(3)->get('key'));
    }

    public function testFlushEmptiesTheCopyOfTheRunningProcessToo(): void
    {
        $cache = $GLOBALS['wp_object_cache'] = $this->request();
        $cache->set('key', 'value');
        $this->command('flush');
        self::assertFalse($cache->get('key'));
    }

    public function testAFlushThatTheDaemonDoesNotLearnOfIsAnErrorAndIsMadeUpFor(): void
    {
        $this->request()->set('key', 'value');
        $socket = $this->socket;
        $this->socket = "$this->stateDirectory/nobody.sock";
        self::assertStringStartsWith('error: ', $this->command('flush'));
        $this->socket = $socket;
        self::assertFalse($this->request()->get('key'));
    }

    /**
     * Runs a command.
     *
     * @return string what it prints
     */
    private function command(string $name, mixed ...$arguments): string
    {
        $settings = new Settings($this->socket, $this->prefix, [$this->stateDirectory], 'secret');
        $dropIn = new DropIn(__DIR__ . '/../dropin/object-cache.php', $this->target);
        ob_start();
        $this->logged(static fn () => (new CoatcheckCommand(new Installation($settings, $dropIn)))->$name(...$arguments));
        return (string) ob_get_clean();
    }
}
