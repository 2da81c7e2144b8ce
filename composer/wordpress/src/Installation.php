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
    /** The row of the main options table from which all hosts and releases get the same prefix. */
    private const PREFIX_OPTION = 'coatcheck_prefix';

    private const NO_PREFIX = 'coatcheck: the object cache has no prefix; run "wp coatcheck enable", '
        . 'or define COATCHECK_PREFIX in wp-config.php';

    public function __construct(
        private Settings $settings,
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
     * Tells the drop-in whether to replace the core cache. The commands that repair an installation
     * have to load WordPress without it. Any other request fails if there is no prefix, because it
     * would miss the cache that the site's other hosts use.
     */
    public static function shouldLoadCache(): bool
    {
        $command = defined('WP_CLI') && constant('WP_CLI') ? array_slice(\WP_CLI::get_runner()->arguments, 0, 2) : [];
        if (self::isDisabled() || $command === ['coatcheck', 'disable']) {
            return false;
        }
        $hasPrefix = Settings::fromEnvironment()->prefix !== '';
        if (!$hasPrefix && $command !== ['coatcheck', 'enable']) {
            ErrorPage::show(self::NO_PREFIX);
        }
        return $hasPrefix;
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

    /** @return array<string, string> display values, indexed by label */
    public function status(): array
    {
        $status = array_filter(['Drop-in' => $this->state(), 'Setup' => $this->setupNotice()]);
        try {
            $client = $this->settings->client();
            $daemon = $client->status();
        } catch (ExceptionInterface $e) {
            return $status + ['Daemon' => $e->getMessage()];
        }
        $limit = $daemon['memory_limit'] > 0 ? sprintf(' of %.1f MiB', $daemon['memory_limit'] / 2 ** 20) : ', no limit';
        return $status + [
            'Daemon' => sprintf('%s, up for %d s', $daemon['version'], intdiv((int) $daemon['uptime_ms'], 1000)),
            'Socket' => $client->getTransport()->socket()
                . ($client->getTransport() instanceof ExtensionTransport ? ' (extension)' : ' (stream)'),
            'Values' => sprintf('%d (all applications on this socket)', $daemon['values']),
            'Memory' => sprintf('%.1f MiB', $daemon['memory'] / 2 ** 20) . $limit,
            'Evicted' => (string) $daemon['evicted'],
            'Prefix' => $this->settings->prefix === '' ? 'none' : "{$this->settings->prefix} (buckets {$this->settings->bucketPrefix}*)",
        ];
    }

    /** Flushes a cache that was not in use first, because its entries may be stale. */
    private function enable(): string
    {
        $this->assertCanModifyFiles();
        $this->dropIn->assertNotForeign();
        $wasInUse = $this->state() !== 'disabled' && $this->settings->prefix !== '';
        $prefix = $this->dropIn->prefix() ?: self::loadOrCreatePrefix();
        if ($this->settings->prefix === '') {
            $this->settings = new Settings($this->settings->dsn, Settings::qualifyPrefix($prefix));
        }
        if (!$wasInUse) {
            $this->flush();
        }
        $this->dropIn->install($prefix);
        return 'The object cache is enabled.';
    }

    /** Bypasses the options API, whose add_option() overwrites the row of a concurrent call. */
    private static function loadOrCreatePrefix(): string
    {
        $wpdb = $GLOBALS['wpdb'];
        $table = "`{$wpdb->base_prefix}options`";
        $insert = "INSERT IGNORE INTO $table (option_name, option_value, autoload) VALUES (%s, %s, 'no')";
        $wpdb->query($wpdb->prepare($insert, self::PREFIX_OPTION, bin2hex(random_bytes(8))));
        $prefix = (string) $wpdb->get_var($wpdb->prepare("SELECT option_value FROM $table WHERE option_name = %s", self::PREFIX_OPTION));
        if (preg_match('/^[0-9a-f]{16}$/D', $prefix) !== 1) {
            throw new \RuntimeException(
                'Cannot store the option ' . self::PREFIX_OPTION . '. Check that the database is writable, and delete the option if it exists.'
            );
        }
        return $prefix;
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
        if ($this->settings->prefix === '') {
            throw new \RuntimeException('The object cache is disabled. Enabling it flushes it.');
        }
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
