<?php

/**
 * Configures WordPress to use the test's database and daemon, with external requests blocked.
 */

declare(strict_types=1);

define('DB_NAME', (string) getenv('WORDPRESS_DATABASE'));
$databaseSocket = is_file(__DIR__ . '/database-socket') ? file_get_contents(__DIR__ . '/database-socket') : getenv('WORDPRESS_DATABASE_SOCKET');
define('DB_HOST', "localhost:$databaseSocket");
define('DB_USER', 'wordpress');
define('DB_PASSWORD', '');
define('DB_CHARSET', 'utf8mb4');
define('DB_COLLATE', '');
if (is_file(__DIR__ . '/sqlite')) {
    define('DB_DIR', __DIR__ . '/wp-content');
    define('DB_FILE', 'database.sqlite');
}

foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $name) {
    define("{$name}_KEY", "test $name key");
    define("{$name}_SALT", "test $name salt");
}
define('WP_CACHE_KEY_SALT', 'test cache salt'); // `wp config create` writes one

define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
define('AUTOMATIC_UPDATER_DISABLED', true);

// Tests override settings with files. The WP_REDIS constants are for comparisons with redis-cache.
$socket = (PHP_SAPI === 'cli' ? null : getenv('WORDPRESS_POOL_SOCKET')) ?: (string) getenv('COATCHECK_SOCKET');
$socket = is_file(__DIR__ . '/socket') ? file_get_contents(__DIR__ . '/socket') : $socket;
define('COATCHECK_DSN', $socket);
define('COATCHECK_GRACEFUL', is_file(__DIR__ . '/graceful'));
define('COATCHECK_DISABLED', is_file(__DIR__ . '/disabled'));
define('SAVEQUERIES', is_file(__DIR__ . '/save-queries'));
define('WP_CACHE', true);
define('WP_REDIS_SCHEME', 'unix');
define('WP_REDIS_PATH', $socket);
define('WP_REDIS_GRACEFUL', is_file(__DIR__ . '/graceful'));

$host = $_SERVER['HTTP_HOST'] ?? (string) getenv('WORDPRESS_HOST');
$_SERVER['HTTP_HOST'] = $host;
if (is_file(__DIR__ . '/network')) {
    define('MULTISITE', true);
    define('SUBDOMAIN_INSTALL', false);
    define('DOMAIN_CURRENT_SITE', $host);
    define('PATH_CURRENT_SITE', '/');
    define('SITE_ID_CURRENT_SITE', 1);
    define('BLOG_ID_CURRENT_SITE', 1);
} else {
    define('WP_ALLOW_MULTISITE', true);
    define('WP_HOME', "http://$host");
    define('WP_SITEURL', "http://$host");
}

// Lets that many requests start WordPress at the same moment.
if (isset($_GET['start-together'])) {
    file_put_contents(__DIR__ . '/started', '.', FILE_APPEND);
    while (strlen(file_get_contents(__DIR__ . '/started')) < $_GET['start-together']) {
        usleep(1000);
    }
}

$table_prefix = is_file(__DIR__ . '/table-prefix') ? file_get_contents(__DIR__ . '/table-prefix') : 'wp_';
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
