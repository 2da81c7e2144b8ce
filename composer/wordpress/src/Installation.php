<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Transport\ExtensionTransport;
use Coatcheck\ExceptionInterface;

/**
 * The administrator's actions and figures, for the settings page and the commands.
 */
final class Installation
{
    public function __construct(
        private readonly Settings $settings,
        private readonly DropIn $dropIn,
    ) {
    }

    public static function ofThisSite(): self
    {
        $source = dirname(__DIR__) . '/dropin/object-cache.php';
        return new self(Settings::ofThisSite(), new DropIn($source, WP_CONTENT_DIR . '/object-cache.php'));
    }

    /** This request's cache if it is coatcheck's, otherwise null. */
    public static function cache(): ?ObjectCache
    {
        $cache = $GLOBALS['wp_object_cache'] ?? null;
        return $cache instanceof ObjectCache ? $cache : null;
    }

    /** True while the constant COATCHECK_DISABLED turns the cache off. */
    public static function isSwitchedOff(): bool
    {
        return defined('COATCHECK_DISABLED') && constant('COATCHECK_DISABLED');
    }

    /** @return string one of: enabled, outdated, foreign, disabled */
    public function state(): string
    {
        return $this->dropIn->state();
    }

    /** Says why the cache is not in use, and what to do; null when it is. */
    public function advice(): ?string
    {
        return match ($this->state()) {
            'disabled' => 'The object cache is still off. Enable it at Settings > coatcheck, or by: wp coatcheck enable',
            'outdated' => 'The drop-in is of another version. Update it at Settings > coatcheck, or by: wp coatcheck enable',
            'foreign' => "The object cache is that of \"{$this->dropIn->name()}\". Disable it there, or remove "
                . "{$this->dropIn->target}. Then enable it at Settings > coatcheck.",
            default => self::isSwitchedOff() ? 'COATCHECK_DISABLED in wp-config.php turns the object cache off.' : null,
        };
    }

    /**
     * True when the drop-in may be installed and removed. DISALLOW_FILE_MODS and a filter of the
     * site control this.
     */
    public function mayChangeFiles(): bool
    {
        return wp_is_file_mod_allowed('coatcheck_drop_in');
    }

    /**
     * Carries out an action: enable or disable the cache, flush this site or the whole network, or
     * test the connection.
     *
     * @return array{bool, string} whether it succeeded, and a message
     */
    public function run(string $action): array
    {
        try {
            return [true, match ($action) {
                'enable' => $this->enable(),
                'disable' => $this->disable(),
                'flush' => self::flushed($this->flushSite()),
                'flush-network' => self::flushed($this->flushNetwork()),
                'test' => $this->test(),
                default => throw new \RuntimeException('This action is unknown.'),
            }];
        } catch (ExceptionInterface | \RuntimeException $failure) {
            return [false, $failure->getMessage()];
        }
    }

    /** Empties the cache of a deleted site. */
    public function flushSpaceOf(int $site): void
    {
        Spaces::of($this->settings)->get((string) $site)->flush();
    }

    /** @return array<string, string> the figures by their titles */
    public function status(): array
    {
        $status = array_filter(['Drop-in' => $this->state(), 'To do' => $this->advice()]);
        try {
            $client = $this->settings->client();
            $daemon = $client->status();
        } catch (ExceptionInterface $failure) {
            return $status + ['Daemon' => $failure->getMessage(), 'Notes' => $this->notes()];
        }
        $limit = $daemon['memory_limit'] > 0 ? sprintf(' of %.1f MiB', $daemon['memory_limit'] / 2 ** 20) : ', no limit';
        return $status + [
            'Daemon' => sprintf('%s, up for %d s', $daemon['version'], intdiv((int) $daemon['uptime_ms'], 1000)),
            'Socket' => $client->getTransport()->socket()
                . ($client->getTransport() instanceof ExtensionTransport ? ', by the extension' : ', by a stream'),
            'Values' => sprintf('%d, of all that share the daemon\'s socket', $daemon['values']),
            'Memory' => sprintf('%.1f MiB', $daemon['memory'] / 2 ** 20) . $limit,
            'Evicted' => (string) $daemon['evicted'],
            'Bucket' => $this->settings->prefix,
            'Notes' => $this->notes(),
        ];
    }

    /** Flushes every site first, because the daemon's values may be older than the database. */
    private function enable(): string
    {
        $this->mustAllowChanges();
        if ($this->state() === 'disabled' && !$this->flushNetwork()) {
            throw new \RuntimeException("nothing was changed: {$this->run('test')[1]}");
        }
        $this->dropIn->install();
        return 'The object cache is enabled.';
    }

    private function disable(): string
    {
        $this->mustAllowChanges();
        $this->dropIn->remove();
        return 'The object cache is disabled.';
    }

    private function mustAllowChanges(): void
    {
        if (!$this->mayChangeFiles()) {
            throw new \RuntimeException(
                'this site allows no changes to its files (DISALLOW_FILE_MODS). When you deploy it, put '
                . "{$this->dropIn->target} in place or remove it, then flush every site"
            );
        }
    }

    private function flushSite(): bool
    {
        $space = is_multisite() ? (string) get_current_blog_id() : Spaces::SHARED;
        return self::cache()?->flush() ?? Spaces::of($this->settings)->get($space)->flush();
    }

    private function flushNetwork(): bool
    {
        self::cache()?->flush_runtime();
        $spaces = Spaces::of($this->settings);
        $isFlushed = $spaces->get(Spaces::SHARED)->flush();
        foreach (is_multisite() ? get_sites(['fields' => 'ids', 'number' => 0]) : [] as $site) {
            $isFlushed = $spaces->get((string) $site)->flush() && $isFlushed;
        }
        return $isFlushed;
    }

    private static function flushed(bool $isFlushed): string
    {
        return $isFlushed ? 'The cache is empty.' : throw new \RuntimeException(
            'The daemon does not answer. The cache is emptied before it is used again.'
        );
    }

    /** Writes a value and reads it back. */
    private function test(): string
    {
        $from = hrtime(true);
        $bucket = $this->settings->client()->bucket("{$this->settings->prefix}:test");
        $bucket->set('test', $sent = bin2hex(random_bytes(8)), 10);
        return $bucket->get('test') === $sent
            ? sprintf('A value was written and read in %.2f ms.', (hrtime(true) - $from) / 1e6)
            : throw new \RuntimeException('A value was written, and another was read.');
    }

    /** Says where notes about missed changes are stored. */
    private function notes(): string
    {
        $wanted = $this->settings->stateDirectories;
        $directory = $this->settings->missedWrites()->directory();
        return match ($directory) {
            null => 'cannot be written to ' . implode(' or ', $wanted)
                . ': an outage leaves old values, set COATCHECK_STATE_DIR',
            $wanted[0] => "in $directory",
            default => "in $directory, because $wanted[0] cannot be written to",
        };
    }
}
