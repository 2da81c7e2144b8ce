<?php

/**
 * Test endpoints: a request with ?probe=ACTION runs that action and returns plain text.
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
        'init-and-flush' => init_and_flush(),
        'second-site' => (string) wp_insert_site(['domain' => $_SERVER['HTTP_HOST'], 'path' => '/two/', 'user_id' => 1]),
        'site' => (string) get_current_blog_id(),
        'add' => add_to_session((string) $_GET['item'], (int) $_GET['concurrency']),
        'next-number' => next_number((int) $_GET['concurrency']),
        'cache-add' => race_to_add($name, $_GET['group'], (int) $_GET['concurrency']),
        'cart' => (string) count(start_merged_session()),
        'set-password' => set_password($_GET['value']),
        'check-password' => check_password($_GET['value']),
        'interrupt-password' => interrupt_password($_GET['value'], $name),
        'set-password-last' => set_password_in_destructor($_GET['value']),
        'resume' => resume_after_outage($_GET['value'], $name),
        'set-transient' => set_transient($name, $_GET['value']) ? 'set' : 'not set',
        'transient' => get_transient($name),
        'health' => apply_filters('site_status_tests', [])['direct']['coatcheck']['test']()['status'],
        'flush-groups' => flush_groups($name, (int) $_GET['count']),
        'activate' => update_option('active_plugins', [$name]) ? 'activated' : 'unchanged',
        'version' => $GLOBALS['wp_version'],
        'differential' => require WP_CONTENT_DIR . '/differential.php',
        'script' => run_script($name),
        'info' => wp_using_ext_object_cache() ? get_class($GLOBALS['wp_object_cache']) : 'none',
    };
    exit;
});

// Records the request's queries and round trips. This runs after WordPress has closed the cache.
// The redis-cache plugin exposes its count as $cache_calls.
register_shutdown_function(static function (): void {
    if (wp_using_ext_object_cache() && PHP_SAPI !== 'cli') {
        file_put_contents(WP_CONTENT_DIR . '/queries', get_num_queries());
        $cache = $GLOBALS['wp_object_cache'];
        file_put_contents(WP_CONTENT_DIR . '/round-trips', $cache->cache_calls ?? $cache->info()['round_trips']);
    }
});

/** Runs a script that the test has written, and returns its result. */
function run_script(string $name): string
{
    global $wpdb;
    return (string) require WP_CONTENT_DIR . '/script-' . basename($name) . '.php';
}

/** Lets the test act, and waits until it has. */
function pause(): void
{
    $file = WP_CONTENT_DIR . "/paused-{$_GET['name']}";
    touch($file);
    while (is_file($file)) {
        usleep(1000);
        clearstatcache();
    }
}

/** Runs statements that must succeed. */
function sql(string ...$statements): void
{
    global $wpdb;
    foreach ($statements as $statement) {
        if ($wpdb->query($statement) === false) {
            throw new RuntimeException("$statement: $wpdb->last_error");
        }
    }
}

/** Recreates the cache object first, as long-running workers do to free memory. */
function init_and_flush(): string
{
    wp_cache_init();
    return wp_cache_flush() ? 'flushed' : 'not flushed';
}

function set_password(string $password): string
{
    wp_set_password($password, 1);
    return 'set';
}

function check_password(string $password): string
{
    return is_wp_error(wp_authenticate('admin', $password)) ? 'rejected' : 'accepted';
}

/** Does what wp_set_password() does, but runs a statement and waits for the test between its writes. */
function interrupt_password(string $password, string $statement): string
{
    global $wpdb;
    $user = get_userdata(1);
    $wpdb->update($wpdb->users, ['user_pass' => wp_hash_password($password)], ['ID' => 1]);
    $wpdb->query($statement);
    await_barrier(2);
    clean_user_cache($user);
    return 'set';
}

/** Leaves a transaction open, in which a destructor changes the password and commits. */
function set_password_in_destructor(string $password): string
{
    static $writer;
    $GLOBALS['wpdb']->query('START TRANSACTION');
    update_option('committed', $password);
    $writer = new class ($password) {
        public function __construct(private readonly string $password)
        {
        }

        public function __destruct()
        {
            set_password($this->password);
            $GLOBALS['wpdb']->query('COMMIT');
        }
    };
    return 'set';
}

/** Changes the password while the socket is missing, and starts a new job once it is back. */
function resume_after_outage(string $password, string $socket): string
{
    set_password($password);
    symlink($socket, COATCHECK_DSN);
    wp_cache_flush_runtime();
    return $GLOBALS['wp_object_cache']->info()['error'] ?? check_password($password);
}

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
function next_number(int $concurrency): int
{
    global $wpdb;
    await_barrier($concurrency);
    $wpdb->query("SELECT GET_LOCK(DATABASE(), 60)");
    $number = (int) get_option('counter') + 1;
    update_option('counter', $number, false);
    $wpdb->query("SELECT RELEASE_LOCK(DATABASE())");
    return $number;
}

/** Adds a key after all competing requests have seen it missing. */
function race_to_add(string $key, string $group, int $concurrency): string
{
    wp_cache_get($key, $group);
    await_barrier($concurrency);
    return wp_cache_add($key, getmypid(), $group) ? 'won' : 'lost';
}

/**
 * Starts a native PHP session in merge mode.
 *
 * @return array<string, mixed>
 */
function start_merged_session(): array
{
    ini_set('session.save_handler', 'coatcheck');
    ini_set('coatcheck.session_locking', 'merge');
    ini_set('coatcheck.merge_keys', '*');
    session_start();
    return $_SESSION;
}

/**
 * Adds an item to the session, then waits until $concurrency requests have done so.
 */
function add_to_session(string $item, int $concurrency): string
{
    start_merged_session();
    $_SESSION["item $item"] = 1;
    touch(WP_CONTENT_DIR . "/barrier-$item");
    while (count(glob(WP_CONTENT_DIR . '/barrier-*')) < $concurrency) {
        usleep(1000);
    }
    return 'added';
}

/**
 * @return array<string, string> the cached autoloaded options whose names start with $prefix
 */
function cached_options(string $prefix): array
{
    $hasPrefix = static fn (string $name) => str_starts_with($name, $prefix);
    return array_filter(wp_cache_get('alloptions', 'options', true) ?: [], $hasPrefix, ARRAY_FILTER_USE_KEY);
}

/**
 * @return list<string> names of autoloaded options that differ between cache and database
 */
function stale_options(): array
{
    global $wpdb;
    $cached = wp_cache_get('alloptions', 'options', true) ?: [];
    $stored = $wpdb->get_results("SELECT option_name, option_value FROM $wpdb->options WHERE autoload IN ('yes', 'on', 'auto', 'auto-on')");
    $stored = array_column($stored, 'option_value', 'option_name');
    return array_keys(array_diff_assoc($cached, $stored) + array_diff_assoc($stored, $cached));
}

function flush_groups(string $prefix, int $count): string
{
    $results = array_map(static fn (int $number) => wp_cache_flush_group("$prefix$number"), range(1, $count));
    return in_array(false, $results, true) ? 'not flushed' : 'flushed';
}
