<?php

/**
 * The sample of coatcheck/wordpress: its drop-in in the core of WordPress, on a database that is new in each test.
 */

declare(strict_types=1);

$database = new mysqli('localhost', 'root', '', null, 0, getenv('DATABASE_SOCKET'));
$database->query('CREATE DATABASE IF NOT EXISTS wordpress');
$database->query('CREATE TABLE IF NOT EXISTS wordpress.wp_options (option_id serial, option_name varchar(191) NOT NULL UNIQUE,'
    . " option_value longtext NOT NULL, autoload varchar(20) NOT NULL DEFAULT 'yes')");
$database->query("INSERT IGNORE INTO wordpress.wp_options (option_name, option_value) VALUES ('siteurl', 'https://example.com')");

// The database names its cache, so the sample includes that row. A row of another table, as in a copy of a site, makes
// the writer choose a new name. The first release has no row, and its sample covers the original name.
const SAVED_ROW = ['bucket' => 'sample-database', 'key' => 'coatcheck_cache'];
$row = $argv[2] === 'write' ? '0000000000000000 0000000000000000 0123456789abcdef@0' : coatcheck_call('kv.get', SAVED_ROW);
if ($row !== null) {
    $database->prepare("INSERT IGNORE INTO wordpress.wp_options (option_name, option_value) VALUES ('coatcheck_cache', ?)")->execute([$row]);
}

// An upgrade keeps the database. With an identity of its own, the new one would count as a restored dump, and flush.
const DATABASE_IDENTITY = ['@@hostname' => "'db'", '@@datadir' => "'/var/lib/mysql/'", 'UNIX_TIMESTAMP(CREATE_TIME)' => '1'];
$wp_filter['query'][10][] = ['function' => static fn (string $query) => strtr($query, DATABASE_IDENTITY), 'accepted_args' => 1];

copy("$root/composer/wordpress/dropin/object-cache.php", 'object-cache.php');

$constants = [
    'ABSPATH' => '/usr/share/wordpress/', 'WP_CONTENT_DIR' => getcwd(), 'COATCHECK_WORDPRESS_DIR' => "$root/composer/wordpress",
    'DB_HOST' => 'localhost:' . getenv('DATABASE_SOCKET'), 'DB_NAME' => 'wordpress', 'DB_USER' => 'root', 'DB_PASSWORD' => '',
    'SHORTINIT' => true,
];
array_walk($constants, static fn (mixed $value, string $name) => define($name, $value));
$table_prefix = 'wp_';
require ABSPATH . 'wp-settings.php';

return [
    'write' => static function () use ($database): void {
        wp_cache_set_multiple(sample_values(), 'posts');
        wp_cache_set('in a global group', 'user', 'users');
        wp_cache_set('counter', 1);
        wp_cache_incr('counter', 2);
        set_transient('token', ['secret'], LIFETIME_SECONDS);
        wp_cache_add('alloptions', ['home' => 'https://example.com'], 'options');
        $row = $database->query("SELECT option_value FROM wordpress.wp_options WHERE option_name = 'coatcheck_cache'")->fetch_column();
        coatcheck_call('kv.set', SAVED_ROW + ['value' => $row]);
    },
    'read' => static fn () => wp_cache_get_multiple(array_keys(sample_values()), 'posts') + [
        'global group' => wp_cache_get('in a global group', 'users'),
        'counter' => wp_cache_incr('counter'),
        'transient' => get_transient('token'),
        'alloptions' => wp_cache_get('alloptions', 'options'),
    ],
];
