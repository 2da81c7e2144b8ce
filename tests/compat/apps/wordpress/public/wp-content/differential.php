<?php

/**
 * Runs every pair of operations on a value as two overlapping requests, and returns what they and a
 * later request saw, one line per case. $_GET['kind'] and $_GET['state'] select the value.
 *
 * A request is simulated by its own $wp_object_cache, which makes the interleaving deterministic.
 * The first request pauses while the second one runs on the host whose socket is $_GET['peer'].
 */

declare(strict_types=1);

// phpcs:disable PSR1.Classes.ClassDeclaration, PSR1.Files.SideEffects

use Coatcheck\WordPress\Connection;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Settings;

/** Calls $pause once, after the first query that matches $pauseAfter. */
final class PausingDatabase extends wpdb
{
    public ?Closure $pause = null;
    public string $pauseAfter = '';

    public function query($query)
    {
        $result = parent::query($query);
        if ($this->pause !== null && preg_match($this->pauseAfter, $query) === 1) {
            [$pause, $this->pause] = [$this->pause, null];
            $state = [$this->last_result, $this->insert_id, $this->rows_affected, $this->num_rows];
            $pause();
            [$this->last_result, $this->insert_id, $this->rows_affected, $this->num_rows] = $state;
        }
        return $result;
    }
}

/** Runs $handle as a new request, which first loads options as the bootstrap of WordPress does. */
function run_request(Closure $handle, string $socket = COATCHECK_DSN): mixed
{
    $outer = $GLOBALS['wp_object_cache'];
    $cache = wp_using_ext_object_cache()
        ? new ObjectCache(new Connection(new Settings($socket, Settings::fromEnvironment()->prefix)), 1)
        : new WP_Object_Cache();
    $cache->add_global_groups(array_keys($outer->global_groups));
    $GLOBALS['wp_object_cache'] = $cache;
    wp_load_alloptions();
    get_option('absent');
    get_site_option('absent');
    $result = $handle();
    $GLOBALS['wp_object_cache'] = $outer;
    return $result;
}

/** @return array<string, array<string, Closure>> the operations on each kind of value */
function list_operations(string $name): array
{
    $option = static fn (bool $autoload) => [
        'get' => static fn () => get_option($name),
        'add' => static fn ($value) => add_option($name, $value, '', $autoload),
        'update' => static fn ($value) => update_option($name, $value, $autoload),
        'delete' => static fn () => delete_option($name),
    ];
    return [
        'autoloaded' => $option(true),
        'option' => $option(false),
        'network' => [
            'get' => static fn () => get_site_option($name),
            'add' => static fn ($value) => add_site_option($name, $value),
            'update' => static fn ($value) => update_site_option($name, $value),
            'delete' => static fn () => delete_site_option($name),
        ],
        'meta' => [
            'get' => static fn () => get_post_meta(1, $name, true),
            'add' => static fn ($value) => (bool) add_post_meta(1, $name, $value, true),
            'update' => static fn ($value) => (bool) update_post_meta(1, $name, $value),
            'delete' => static fn () => delete_post_meta(1, $name),
        ],
    ];
}

/** @param string $point where the first request pauses: at its "start", or after a "read" or "write" */
function run_case(string $kind, string $state, string $first, string $point, string $second): string
{
    global $wpdb;
    $name = 'case_' . bin2hex(random_bytes(6));
    $operations = list_operations($name)[$kind];
    if (str_ends_with($state, 'present')) {
        run_request(static fn () => $operations['add']('old'));
    }
    if (str_starts_with($state, 'warm')) {
        run_request($operations['get']);
    }
    $results = [];
    $runSecond = static function () use (&$results, $operations, $second): void {
        $results['second'] ??= [run_request(static fn () => $operations[$second]('second'), $_GET['peer'])];
    };
    $results['first'] = run_request(static function () use ($wpdb, $operations, $first, $point, $runSecond, $name) {
        if ($point === 'start') {
            $runSecond();
        } else {
            $wpdb->pauseAfter = $point === 'read' ? "/^SELECT.*$name/s" : "/^(INSERT|UPDATE|DELETE).*$name/s";
            $wpdb->pause = $runSecond;
        }
        return $operations[$first]('first');
    });
    $wpdb->pause = null;
    $runSecond();
    $later = run_request($operations['get']);
    $rows = $wpdb->get_col("SELECT option_value FROM $wpdb->options WHERE option_name = '$name'
        UNION ALL SELECT meta_value FROM $wpdb->sitemeta WHERE meta_key = '$name'
        UNION ALL SELECT meta_value FROM $wpdb->postmeta WHERE meta_key = '$name'");
    run_request($operations['delete']);
    $freshness = in_array((string) $later, $rows ?: [''], true) ? 'fresh' : 'stale';
    return json_encode([$results['first'], $results['second'][0], $later]) . " $freshness";
}

$GLOBALS['wpdb'] = new PausingDatabase(DB_USER, DB_PASSWORD, DB_NAME, DB_HOST);
wp_set_wpdb_vars();
$GLOBALS['wpdb']->set_blog_id(1, 1);
['kind' => $kind, 'state' => $state] = $_GET;
$operations = array_keys(list_operations('')[$kind]);
$lines = [];
foreach ($operations as $first) {
    foreach ($first === 'get' ? ['start', 'read'] : ['start', 'write'] as $point) {
        foreach ($operations as $second) {
            $lines[] = "$kind $state $first $point $second: " . run_case($kind, $state, $first, $point, $second);
        }
    }
}
return implode("\n", $lines);
