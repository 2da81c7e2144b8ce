<?php

/**
 * Runs the comma-separated ?steps in the migration's ?stage, or on the old store alone. It loads the
 * packages without Composer if they are side by side.
 */

declare(strict_types=1);

require is_dir(__DIR__ . '/../../../client') ? __DIR__ . '/../../autoload.php' : __DIR__ . '/../autoload.php';
require __DIR__ . '/../SiteHandler.php';

ob_start();
$old = isset($_GET['handler']) ? new Coatcheck\Session\Tests\SiteHandler($_GET['handler']) : null;
if (isset($_GET['register'])) {
    session_set_save_handler(new SessionHandler());
}
if ($_GET['stage'] !== 'before') {
    $handler = Coatcheck\Session\migrate($_GET['stage'], json_decode((string) getenv('OPTIONS'), true), $old);
}
set_error_handler(static fn (int $level, string $message) => error_reporting() & $level ? throw new ErrorException($message) : true);

$pause = static function (string $barrier): void {
    touch("$barrier.reached");
    while (!file_exists($barrier)) {
        usleep(2_000);
    }
};
session_start();
foreach (array_filter(explode(',', $_GET['steps'])) as $step) {
    match ($step) {
        'count' => $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1,
        'pause' => $pause($_GET['barrier']),
        'destroy' => session_destroy(),
        'regenerate' => session_regenerate_id(true),
        'reset' => session_reset(),
        'create-id' => session_create_id(),
        'close' => session_write_close(),
        'gc' => session_gc(),
        'print-timeout' => printf('%d ', Coatcheck\Client\IniSettings::get('timeout_ms')),
        'count-in-destructor' => $counter = new class () {
            public function __destruct()
            {
                $_SESSION['n']++;
            }
        },
    };
}
echo $_SESSION['n'] ?? 'empty';
