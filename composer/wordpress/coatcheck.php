<?php

/**
 * Plugin Name: coatcheck
 * Description: A persistent object cache with atomic operations and reads from shared memory.
 * Version: 0.3.0
 * Requires at least: 6.1
 * Requires PHP: 8.1
 * Update URI: false
 * License: Apache-2.0
 */

(static function () {
    if (!defined('ABSPATH')) {
        return;
    }
    if (PHP_VERSION_ID >= 80100 && require __DIR__ . '/autoload.php') {
        Coatcheck\WordPress\Plugin::register(__FILE__);
        return;
    }
    add_action('admin_notices', static function () {
        $message = PHP_VERSION_ID < 80100
            ? 'coatcheck requires PHP 8.1 or later.'
            : 'coatcheck requires the coatcheck/client package. See the README in the plugin directory.';
        printf('<div class="notice notice-error"><p>%s</p></div>', esc_html($message));
    });
})();
