<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Thrown when the database's cache is in another store, which this request may not take it from.
 */
final class OtherStoreException extends UnusableCacheException
{
    public const REMEDY = 'Give php-fpm, WP-CLI and cron the same socket and prefix, with COATCHECK_DSN and COATCHECK_PREFIX in '
        . 'wp-config.php. Several hosts need one cluster';

    public function __construct(string $dsn)
    {
        parent::__construct(
            "The persistent cache is not in use, because the site keeps it in another store than the one at $dsn: another daemon, "
            . 'tenant or prefix. Each write from here flushes it, and no transient can be stored. ' . self::REMEDY . '. If you have just replaced the daemon '
            . 'or copied the site, open any page.'
        );
    }
}
