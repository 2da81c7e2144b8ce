<?php

/**
 * Runs the unchanged application in FrankenPHP's worker mode. It does not call endRequest(), because
 * sessions must work without it, as they do with the files handler.
 */

declare(strict_types=1);

$handle = static function (): void {
    require __DIR__ . '/index.php';
};
while (frankenphp_handle_request($handle)) {
    gc_collect_cycles();
}
