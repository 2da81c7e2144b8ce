<?php

/**
 * Plugin Name: coatcheck object cache (drop-in)
 * Description: Loads the object cache from the coatcheck plugin.
 *
 * This file is copied to wp-content/object-cache.php. It must parse on old PHP versions, so that
 * the site can fall back to the core cache if PHP is unsupported or the plugin is missing. Writes
 * missed in that state are not recorded: flush the cache after restoring the plugin.
 *
 * It has no version, so that a release makes the copies outdated only if their code changes.
 */

(static function () {
    if (!defined('ABSPATH') || function_exists('wp_cache_init')) {
        return;
    }
    $plugins = defined('WP_PLUGIN_DIR') ? WP_PLUGIN_DIR : WP_CONTENT_DIR . '/plugins';
    $directory = defined('COATCHECK_WORDPRESS_DIR') ? COATCHECK_WORDPRESS_DIR : $plugins . '/coatcheck';
    $logError = static function ($message) {
        if (function_exists('error_log')) {
            error_log($message);
        }
    };
    if (PHP_VERSION_ID < 80100) {
        $logError('coatcheck: PHP 8.1 or later is required; falling back to the core object cache');
    } elseif (!is_file($directory . '/autoload.php') || !require $directory . '/autoload.php') {
        $logError("coatcheck: plugin or coatcheck/client not found in $directory; falling back to the core "
            . 'object cache. After restoring it, run: wp coatcheck flush');
    } elseif (Coatcheck\WordPress\Installation::shouldLoadCache()) {
        require_once $directory . '/functions.php';
    }
})();
