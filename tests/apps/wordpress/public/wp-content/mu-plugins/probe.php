<?php

/**
 * What the test asks of a running site: ?probe=... answers with a text instead of a page.
 */

declare(strict_types=1);

add_action('init', static function (): void {
    if (!isset($_GET['probe'])) {
        return;
    }
    $name = (string) ($_GET['name'] ?? '');
    header('Content-Type: text/plain');
    echo match ($_GET['probe']) {
        'update' => update_option($name, $_GET['value']) ? 'updated' : 'unchanged',
        'delete' => delete_option($name) ? 'deleted' : 'missing',
        'option' => get_option($name, 'missing'),
        'cached' => implode(' ', cached_options($name)),
        'stale' => implode(' ', stale_options()),
        'set' => wp_cache_set($name, $_GET['value'], 'probe') ? 'set' : 'not set',
        'get' => var_export(wp_cache_get($name, 'probe'), true),
        'flush' => wp_cache_flush() ? 'flushed' : 'not flushed',
        'second-site' => (string) wp_insert_site(['domain' => $_SERVER['HTTP_HOST'], 'path' => '/two/', 'user_id' => 1]),
        'site' => (string) get_current_blog_id(),
        'add' => add_to_session((string) $_GET['thing'], (int) $_GET['together']),
        'next-number' => next_number((int) $_GET['together']),
        'cache-add' => race_to_add($name, $_GET['group'], (int) $_GET['together']),
        'cart' => (string) count(merged_session()),
        'info' => wp_using_ext_object_cache() ? get_class($GLOBALS['wp_object_cache']) : 'none',
    };
    exit;
});

// WordPress closes its cache in a shutdown function that was registered before this one. The plugin
// redis-cache counts its calls in a property.
register_shutdown_function(static function (): void {
    if (wp_using_ext_object_cache()) {
        $cache = $GLOBALS['wp_object_cache'];
        file_put_contents(WP_CONTENT_DIR . '/round-trips', $cache->cache_calls ?? $cache->info()['round_trips']);
    }
});

/** Blocks until $count requests have arrived. The test removes the file between rounds. */
function await_barrier(int $count): void
{
    if ($count === 0) {
        return;
    }
    $file = WP_CONTENT_DIR . '/barrier';
    file_put_contents($file, '.', FILE_APPEND);
    while (strlen(file_get_contents($file)) < $count) {
        usleep(5000);
    }
}

/** Allocates a number as invoice plugins do, from an option that is not autoloaded. */
function next_number(int $together): int
{
    global $wpdb;
    await_barrier($together);
    $wpdb->query("SELECT GET_LOCK(DATABASE(), 60)");
    $number = (int) get_option('counter') + 1;
    update_option('counter', $number, false);
    $wpdb->query("SELECT RELEASE_LOCK(DATABASE())");
    return $number;
}

/** Adds a key after all competing requests have seen it missing. */
function race_to_add(string $key, string $group, int $together): string
{
    wp_cache_get($key, $group);
    await_barrier($together);
    return wp_cache_add($key, getmypid(), $group) ? 'won' : 'lost';
}

/**
 * Starts a session as plugins do, and without the lock.
 *
 * @return array<string, mixed>
 */
function merged_session(): array
{
    ini_set('session.save_handler', 'coatcheck');
    ini_set('coatcheck.session_locking', 'merge');
    ini_set('coatcheck.merge_keys', '*');
    session_start();
    return $_SESSION;
}

/** Adds to the session while other requests of the visitor are here too. */
function add_to_session(string $thing, int $together): string
{
    merged_session();
    $_SESSION["thing $thing"] = 1;
    touch(WP_CONTENT_DIR . "/inside-$thing");
    while (count(glob(WP_CONTENT_DIR . '/inside-*')) < $together) {
        usleep(1000);
    }
    return 'added';
}

/**
 * @return array<string, string> the options whose names begin so, as the cache has them
 */
function cached_options(string $prefix): array
{
    $isMeant = static fn (string $name) => str_starts_with($name, $prefix);
    return array_filter(wp_cache_get('alloptions', 'options', true) ?: [], $isMeant, ARRAY_FILTER_USE_KEY);
}

/**
 * @return list<string> the options that the cache has otherwise than the database
 */
function stale_options(): array
{
    global $wpdb;
    $cached = wp_cache_get('alloptions', 'options', true) ?: [];
    $stored = $wpdb->get_results("SELECT option_name, option_value FROM $wpdb->options WHERE autoload = 'yes'");
    $stored = array_column($stored, 'option_value', 'option_name');
    return array_keys(array_diff_assoc($cached, $stored) + array_diff_assoc($stored, $cached));
}
