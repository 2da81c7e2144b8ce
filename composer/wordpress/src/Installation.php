<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\InspectionCommands;
use Coatcheck\Client\Transport\ExtensionTransport;
use Coatcheck\ExceptionInterface;

/**
 * Administrative actions and status, shared by the settings page and the WP-CLI command.
 */
final class Installation
{
    public function __construct(
        private readonly Settings $settings,
        private readonly DropIn $dropIn,
    ) {
    }

    public static function fromEnvironment(): self
    {
        $source = dirname(__DIR__) . '/dropin/object-cache.php';
        return new self(Settings::fromEnvironment(), new DropIn($source, WP_CONTENT_DIR . '/object-cache.php'));
    }

    /** Returns the active object cache, or null if coatcheck does not provide it. */
    public static function cache(): ?ObjectCache
    {
        $cache = $GLOBALS['wp_object_cache'] ?? null;
        return $cache instanceof ObjectCache ? $cache : null;
    }

    /**
     * Tells the drop-in whether to replace the core cache. `wp coatcheck disable` has to load
     * WordPress without the daemon.
     */
    public static function shouldLoadCache(): bool
    {
        return !self::isDisabled() && !self::isRunningCommand('disable');
    }

    /** Checks whether this process runs the given subcommand of `wp coatcheck`. */
    public static function isRunningCommand(string $name): bool
    {
        $command = defined('WP_CLI') && constant('WP_CLI') ? array_slice(\WP_CLI::get_runner()->arguments, 0, 2) : [];
        return $command === ['coatcheck', $name];
    }

    /** Checks the COATCHECK_DISABLED constant. */
    private static function isDisabled(): bool
    {
        return defined('COATCHECK_DISABLED') && constant('COATCHECK_DISABLED');
    }

    /** @return 'enabled'|'outdated'|'foreign'|'disabled' the state of the drop-in */
    public function state(): string
    {
        return $this->dropIn->state();
    }

    /** Returns the setup step that the administrator still has to take, if any. */
    public function setupNotice(): ?string
    {
        return match ($this->state()) {
            'disabled' => 'The object cache is disabled. Enable it under Settings > coatcheck, '
                . 'or run: wp coatcheck enable',
            'outdated' => 'The drop-in is out of date. Update it under Settings > coatcheck, '
                . 'or run: wp coatcheck enable',
            'foreign' => "The object cache is provided by \"{$this->dropIn->name()}\". Disable it or delete "
                . "{$this->dropIn->target}, then enable coatcheck under Settings > coatcheck.",
            default => self::isDisabled() ? 'The object cache is disabled by COATCHECK_DISABLED.' : null,
        };
    }

    /** Honors DISALLOW_FILE_MODS and the file_mod_allowed filter. */
    public function canModifyFiles(): bool
    {
        return wp_is_file_mod_allowed('coatcheck_drop_in');
    }

    /**
     * Runs an administrative action.
     *
     * @param string $action "enable", "disable", "flush" or "test"
     * @return array{bool, string} a success flag and a message for the user
     */
    public function run(string $action): array
    {
        try {
            return [true, match ($action) {
                'enable' => $this->enable(),
                'disable' => $this->disable(),
                'flush' => $this->flush(),
                'test' => $this->testConnection(),
                default => throw new \RuntimeException('Unknown action.'),
            }];
        } catch (ExceptionInterface | \RuntimeException $e) {
            return [false, $e->getMessage()];
        }
    }

    /** @return array<string, string> display values, indexed by label; "Error" only if there is one */
    public function status(): array
    {
        $status = array_filter(['Drop-in' => $this->state(), 'Setup' => $this->setupNotice()]);
        $status['Prefix'] = $this->settings->prefix;
        $status += array_filter(['Ignored' => implode(', ', Settings::findIgnoredConstants())]);
        try {
            $status += $this->describeDaemon();
            $status['Prefix'] .= " (buckets {$this->findBucketPrefix()}*)";
            $status += array_filter(['Warning' => $this->findWarning()]);
        } catch (ExceptionInterface | \RuntimeException $e) {
            $status['Error'] = $e->getMessage();
        }
        return $status;
    }

    /**
     * Returns a message if requests in another store have flushed the cache lately.
     *
     * @throws ExceptionInterface|\RuntimeException if status() reports an error
     */
    public function findWarning(): ?string
    {
        return $this->createSelector()->findWarning();
    }

    /**
     * @return list<string> shell commands that list the keys of the largest groups
     *
     * @throws ExceptionInterface|\RuntimeException if status() reports an error
     */
    public function listInspectionCommands(): array
    {
        return (new InspectionCommands($this->settings->client()))->scanBuckets($this->findBucketPrefix());
    }

    /** @return array<string, string> display values, indexed by label */
    private function describeDaemon(): array
    {
        $client = $this->settings->client();
        $daemon = $client->status();
        $limit = $daemon['memory_limit'] > 0 ? sprintf(' of %.1f MiB', $daemon['memory_limit'] / 2 ** 20) : ', no limit';
        return [
            'Daemon' => sprintf('%s, up for %d s', $daemon['version'], intdiv((int) $daemon['uptime_ms'], 1000)),
            'Socket' => $client->getTransport()->socket()
                . ($client->getTransport() instanceof ExtensionTransport ? ' (extension)' : ' (stream)'),
            'Values' => sprintf('%d (all applications on this socket)', $daemon['values']),
            'Memory' => sprintf('%.1f MiB', $daemon['memory'] / 2 ** 20) . $limit,
            'Evicted' => (string) $daemon['evicted'],
        ];
    }

    /** Flushes a cache that was not in use first, because its entries may be stale. */
    private function enable(): string
    {
        $this->assertCanModifyFiles();
        $this->dropIn->assertNotForeign();
        if ($this->state() === 'disabled') {
            $this->flush();
        }
        $this->dropIn->install();
        return 'The object cache is enabled.';
    }

    private function disable(): string
    {
        $this->assertCanModifyFiles();
        $this->dropIn->remove();
        return 'The object cache is disabled.';
    }

    private function assertCanModifyFiles(): void
    {
        if (!$this->canModifyFiles()) {
            throw new \RuntimeException(
                'File modifications are disabled (DISALLOW_FILE_MODS). Install or remove '
                . "{$this->dropIn->target} during deployment. Before you install it, flush the cache."
            );
        }
    }

    private function flush(): string
    {
        self::cache()?->flush_runtime();
        $options = self::openOptions();
        try {
            $cache = $this->createSelector()->select($options);
            $this->settings->client()->call('kv.flush', ['bucket' => $this->settings->bucketPrefixOf($cache->name), 'by_prefix' => true]);
            $options->setMark(CacheRow::createToken(), $cache); // in case no page has named the site's store yet
            return 'The cache was flushed.';
        } catch (OtherStoreException) {
            $options->setMark(CacheRow::createOtherStoreMark());
            return 'The cache is in another store, where the next page or job flushes it.';
        }
    }

    private function findBucketPrefix(): string
    {
        return $this->settings->bucketPrefixOf($this->createSelector()->select(self::openOptions())->name);
    }

    private function createSelector(): CacheSelector
    {
        return new CacheSelector($this->settings, new Channel($this->settings));
    }

    private static function openOptions(): OptionsTable
    {
        return OptionsTable::open() ?? throw UnusableCacheException::because('the database is not connected');
    }

    /** Writes a value and reads it back. */
    private function testConnection(): string
    {
        $bucket = $this->settings->client()->bucket("{$this->findBucketPrefix()}coatcheck-test");
        $value = bin2hex(random_bytes(8));
        $start = hrtime(true);
        $bucket->set('test', $value, 10);
        if ($bucket->get('test') !== $value) {
            throw new \RuntimeException('Connection test failed: the value read differs from the value written.');
        }
        return sprintf('Connection test passed in %.2f ms.', (hrtime(true) - $start) / 1e6);
    }
}
