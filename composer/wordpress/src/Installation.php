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

    /** Checks the COATCHECK_DISABLED constant. */
    public static function isDisabled(): bool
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
     * @param string $action "enable", "disable", "flush", "flush-network" or "test"
     * @return array{bool, string} a success flag and a message for the user
     */
    public function run(string $action): array
    {
        try {
            return [true, match ($action) {
                'enable' => $this->enable(),
                'disable' => $this->disable(),
                'flush' => self::reportFlush($this->flushSite()),
                'flush-network' => self::reportFlush($this->flushNetwork()),
                'test' => $this->testConnection(),
                default => throw new \RuntimeException('Unknown action.'),
            }];
        } catch (ExceptionInterface | \RuntimeException $e) {
            return [false, $e->getMessage()];
        }
    }

    public function flushDeletedSite(int $site): void
    {
        Keyspaces::fromSettings($this->settings)->get((string) $site)->flush();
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
            'Bucket' => $this->settings->prefix,
        ];
    }

    /** Flushes every site first, because entries cached earlier may be stale. */
    private function enable(): string
    {
        $this->assertCanModifyFiles();
        if ($this->state() === 'disabled' && !$this->flushNetwork()) {
            throw new \RuntimeException("Cannot enable the object cache: {$this->run('test')[1]}");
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
                . "{$this->dropIn->target} during deployment, then flush every site."
            );
        }
    }

    private function flushSite(): bool
    {
        $keyspace = is_multisite() ? (string) get_current_blog_id() : Keyspaces::SHARED;
        return self::cache()?->flush() ?? Keyspaces::fromSettings($this->settings)->get($keyspace)->flush();
    }

    private function flushNetwork(): bool
    {
        self::cache()?->flush_runtime();
        $keyspaces = Keyspaces::fromSettings($this->settings);
        $isFlushed = $keyspaces->get(Keyspaces::SHARED)->flush();
        foreach (is_multisite() ? get_sites(['fields' => 'ids', 'number' => 0]) : [] as $site) {
            $isFlushed = $keyspaces->get((string) $site)->flush() && $isFlushed;
        }
        return $isFlushed;
    }

    private static function reportFlush(bool $isFlushed): string
    {
        if (!$isFlushed) {
            throw new \RuntimeException('The daemon is unavailable. The cache will be flushed before its next use.');
        }
        return 'The cache was flushed.';
    }

    /** Writes a value and reads it back. */
    private function testConnection(): string
    {
        $start = hrtime(true);
        $bucket = $this->settings->client()->bucket("{$this->settings->prefix}:test");
        $value = bin2hex(random_bytes(8));
        $bucket->set('test', $value, 10);
        if ($bucket->get('test') !== $value) {
            throw new \RuntimeException('Connection test failed: the value read differs from the value written.');
        }
        return sprintf('Connection test passed in %.2f ms.', (hrtime(true) - $start) / 1e6);
    }
}
