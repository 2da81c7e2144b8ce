<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Transport\ExtensionTransport;
use Coatcheck\ExceptionInterface;

/**
 * Administrative actions and status, shared by the settings page and the WP-CLI command.
 */
final class Installation
{
    /** Holds the site's identity for each prefix. No installation's flush covers it. */
    private const OWNERS_BUCKET = 'wordpress:owners';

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
     * @param bool $force whether "enable" takes over a prefix that another address uses
     * @return array{bool, string} a success flag and a message for the user
     */
    public function run(string $action, bool $force = false): array
    {
        try {
            return [true, match ($action) {
                'enable' => $this->enable($force),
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
        $status['Prefix'] = "{$this->settings->prefix} (buckets {$this->settings->bucketPrefix}*)";
        try {
            $status += $this->describeDaemon();
            $this->assertNoOtherOwner();
        } catch (ExceptionInterface | \RuntimeException $e) {
            $status['Error'] = $e->getMessage();
        }
        return $status;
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
    private function enable(bool $force): string
    {
        $this->assertCanModifyFiles();
        $this->dropIn->assertNotForeign();
        $this->claimPrefix($force);
        if ($this->state() === 'disabled') {
            $this->flush();
        }
        $this->dropIn->install();
        return 'The object cache is enabled.';
    }

    /**
     * Keeps sites on different database servers from sharing a prefix. The address is not
     * part of the prefix, because hosts enabled before and after it changes would not share a cache.
     */
    private function claimPrefix(bool $force): void
    {
        $identity = http_build_query(self::readIdentity(), '', '&');
        $owners = $this->settings->client()->bucket(self::OWNERS_BUCKET);
        if ($force) {
            $owners->set($this->settings->bucketPrefix, $identity);
            return;
        }
        $owners->setnx($this->settings->bucketPrefix, $identity);
        $this->assertNoOtherOwner();
    }

    private function assertNoOtherOwner(): void
    {
        $record = $this->settings->client()->bucket(self::OWNERS_BUCKET)->get($this->settings->bucketPrefix);
        if ($record === null) {
            return;
        }
        parse_str($record, $owner);
        $site = self::readIdentity();
        // Neither suffices alone: WP_SITEURL can follow the Host header, and hosts can spell DB_HOST differently.
        $isCopy = $owner['address'] !== $site['address'] && $owner['database_host'] !== $site['database_host'];
        if ($isCopy || $owner['stored_address'] !== $site['stored_address']) {
            throw new \RuntimeException(
                "{$owner['address']} has the same database name and table prefix, and would share this site's cache. "
                . 'Define a unique COATCHECK_PREFIX in wp-config.php on all hosts. If that is a former '
                . 'address of this site, run: wp coatcheck enable --force'
            );
        }
    }

    /**
     * Bypasses the cache, which may be another site's.
     *
     * @return array{address: string, stored_address: string, database_host: string} the addresses
     *     are those of the main site, without the scheme
     */
    private static function readIdentity(): array
    {
        $wpdb = $GLOBALS['wpdb'];
        $url = $wpdb->get_var("SELECT option_value FROM `{$wpdb->base_prefix}options` WHERE option_name = 'siteurl'");
        if (!is_string($url)) {
            throw new \RuntimeException('Cannot read the option siteurl. Check the database, and try again.');
        }
        $removeScheme = static fn (string $url): string => (string) preg_replace('~^https?://~', '', $url);
        return [
            'address' => $removeScheme(defined('WP_SITEURL') ? (string) constant('WP_SITEURL') : '') ?: $removeScheme($url),
            'stored_address' => $removeScheme($url),
            'database_host' => defined('DB_HOST') ? (string) constant('DB_HOST') : '',
        ];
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
                . "{$this->dropIn->target} during deployment. Before you install it, define "
                . 'COATCHECK_PREFIX in wp-config.php and flush the cache.'
            );
        }
    }

    private function flush(): string
    {
        self::cache()?->flush_runtime();
        $this->settings->client()->call('kv.flush', ['bucket' => $this->settings->bucketPrefix, 'by_prefix' => true]);
        return 'The cache was flushed.';
    }

    /** Writes a value and reads it back. */
    private function testConnection(): string
    {
        $start = hrtime(true);
        $bucket = $this->settings->client()->bucket("{$this->settings->bucketPrefix}coatcheck-test");
        $value = bin2hex(random_bytes(8));
        $bucket->set('test', $value, 10);
        if ($bucket->get('test') !== $value) {
            throw new \RuntimeException('Connection test failed: the value read differs from the value written.');
        }
        return sprintf('Connection test passed in %.2f ms.', (hrtime(true) - $start) / 1e6);
    }
}
