<?php

/**
 * Stands in for WP-CLI, which no distribution packages. It repeats what WP-CLI 3.0 does: it parses
 * the arguments, loads WordPress, and only then looks up the command.
 */

declare(strict_types=1);

// phpcs:disable PSR1.Classes.ClassDeclaration, PSR1.Files.SideEffects, PSR1.Methods, Squiz.Classes.ValidClassName

final class WP_CLI
{
    /** @var array<string, callable|object> */
    public static array $commands = [];

    public static function get_runner(): object
    {
        return (object) ['arguments' => array_slice($GLOBALS['argv'], 1)];
    }

    public static function add_command(string $name, callable|object $command): void
    {
        self::$commands[$name] = $command;
    }

    public static function line(string $message): void
    {
        echo "$message\n";
    }

    public static function success(string $message): void
    {
        self::line("Success: $message");
    }

    public static function error(string $message): never
    {
        self::line("Error: $message");
        self::halt(1);
    }

    public static function halt(int $status): never
    {
        exit($status);
    }
}

define('WP_CLI', true);
WP_CLI::$commands = [
    'cache type' => static fn () => WP_CLI::line(wp_using_ext_object_cache() ? 'Unknown' : 'Default'),
    'user update' => static fn (string $id, string $option) => wp_set_password(explode('=', $option, 2)[1], (int) $id),
    'script run' => static fn (string $name) => print run_script($_GET['name'] = $name),
    'cache get' => static fn (string $key, string $group) => WP_CLI::line((string) wp_cache_get($key, $group)),
    'cache flush' => static fn () => wp_cache_flush()
        ? WP_CLI::success('The cache was flushed.')
        : WP_CLI::error('The object cache could not be flushed.'),
    'cache flush-group' => static fn (string $group) => wp_cache_flush_group($group)
        ? WP_CLI::success("Cache group '$group' was flushed.")
        : WP_CLI::error("Cache group '$group' was not flushed."),
];
$wp_filter['wp_die_handler'][10][] = [
    'function' => static fn () => static fn (string $message) => WP_CLI::error(strip_tags($message)),
    'accepted_args' => 0,
];
$wp_filter['enable_loading_advanced_cache_dropin'][10][] = ['function' => static fn () => false, 'accepted_args' => 0];
$_SERVER['REQUEST_URI'] = '/';
require __DIR__ . '/public/wp-load.php';

(WP_CLI::$commands["$argv[1] $argv[2]"] ?? [WP_CLI::$commands[$argv[1]], $argv[2]])(...array_slice($argv, 3));
