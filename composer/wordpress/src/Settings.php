<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;

/**
 * Configuration read from the constants in wp-config.php.
 */
final class Settings
{
    /** In seconds. Short, so that an unresponsive daemon cannot stall the site. */
    private const DEFAULT_TIMEOUTS = ['connect_timeout' => 0.5, 'timeout' => 2.0];

    /**
     * @param string $dsn the daemon's socket; DSN options override the default timeouts
     * @param string $prefix the bucket name prefix
     * @param list<string> $ignoredGroups groups to treat as non-persistent
     * @param int $maxLifetimeSeconds the maximum TTL; 0 for no limit
     * @param bool $evictable whether a full daemon may evict the entries
     */
    public function __construct(
        public readonly string $dsn,
        public readonly string $prefix,
        public readonly array $ignoredGroups = [],
        public readonly int $maxLifetimeSeconds = 0,
        public readonly bool $evictable = true,
    ) {
    }

    public static function fromEnvironment(): self
    {
        $customPrefix = self::constant('COATCHECK_PREFIX') . self::constant('WP_CACHE_KEY_SALT');
        $database = [self::constant('DB_HOST'), self::constant('DB_NAME'), $GLOBALS['table_prefix'] ?? ''];
        return new self(
            self::constant('COATCHECK_DSN') ?: (string) getenv('COATCHECK_DSN') ?: Client::getDefaultSocket(),
            'wordpress:' . substr(hash('sha256', $customPrefix !== '' ? $customPrefix : implode("\0", $database)), 0, 16),
            array_values((array) (defined('COATCHECK_IGNORED_GROUPS') ? constant('COATCHECK_IGNORED_GROUPS') : [])),
            max(0, (int) self::constant('COATCHECK_MAX_LIFETIME')),
            !defined('COATCHECK_EVICTABLE') || constant('COATCHECK_EVICTABLE'),
        );
    }

    public function client(): ClientInterface
    {
        return Client::connect($this->dsn, array_diff_key(self::DEFAULT_TIMEOUTS, $this->parseDsnOptions()));
    }

    /** @return array<array-key, mixed> */
    private function parseDsnOptions(): array
    {
        parse_str(explode('?', $this->dsn, 2)[1] ?? '', $options);
        return $options;
    }

    private static function constant(string $name): string
    {
        return defined($name) ? (string) constant($name) : '';
    }
}
