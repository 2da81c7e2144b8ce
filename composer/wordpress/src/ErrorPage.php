<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Process;

/**
 * Ends a request that cannot use the object cache, as WordPress does without its database.
 */
final class ErrorPage
{
    private const TITLE = 'Error establishing a connection to the object cache';
    private const ADVICE = 'To run without the cache, run "wp coatcheck disable" or delete wp-content/object-cache.php.';

    /**
     * Logs the cause. It can contain paths, so visitors see it only with WP_DEBUG.
     *
     * @throws \RuntimeException if wp_die() is not loaded yet, as in advanced-cache.php, or returns
     */
    public static function show(string $cause): never
    {
        $details = "$cause. " . self::ADVICE;
        if (function_exists('wp_die')) {
            $isCli = Process::isCli();
            if (!$isCli) {
                Process::logError($details);
            }
            /** @psalm-suppress TypeDoesNotContainType Psalm sees only the default of WP_DEBUG */
            $isVerbose = $isCli || (defined('WP_DEBUG') && constant('WP_DEBUG'));
            $text = $isVerbose ? $details : 'The cause is in the PHP error log. ' . self::ADVICE;
            wp_load_translations_early();
            wp_die('<h1>' . self::TITLE . "</h1>\n<p>" . htmlspecialchars($text, ENT_NOQUOTES) . '</p>', self::TITLE, ['response' => 500]);
        }
        throw new \RuntimeException(self::TITLE . ": $details");
    }
}
