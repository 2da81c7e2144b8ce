<?php

/**
 * Runs the comma-separated ?steps. With a ?stage it uses a handler of its own, and otherwise the one
 * in php.ini. It loads the packages without Composer if they are side by side.
 */

declare(strict_types=1);

use Coatcheck\Session\Tests\MinimalHandler;
use Coatcheck\Session\Tests\SiteHandler;

require is_dir(__DIR__ . '/../../../client') ? __DIR__ . '/../../autoload.php' : __DIR__ . '/../autoload.php';
require __DIR__ . '/../SiteHandler.php';
@require __DIR__ . '/../MinimalHandler.php'; // PHP 8.6 warns about its missing methods

ob_start();
$old = match ($_GET['handler'] ?? 'site') {
    'site' => new SiteHandler($_GET['quirk'] ?? 'none'),
    'minimal' => new MinimalHandler(new SiteHandler('none')),
    'decorator' => new MinimalHandler(new MinimalHandler(new SessionHandler())),
    'built-in' => new SessionHandler(),
    'subclass' => new class () extends SessionHandler {
        public function validateId(string $id): bool
        {
            return true;
        }
    },
    'missing' => null,
};
$options = json_decode((string) getenv('OPTIONS'), true);
$handler = match ($_GET['stage'] ?? null) {
    null => null,
    'before' => @session_set_save_handler($old, false),
    default => Coatcheck\Session\migrate($_GET['stage'], $options, $old),
};
set_error_handler(static fn (int $level, string $message) => error_reporting() & $level ? throw new ErrorException($message) : true);

$pause = static function (string &$barrier): void {
    touch("$barrier.reached");
    while (!file_exists($barrier)) {
        usleep(2_000);
    }
    $barrier .= '-next';
};
$reopenForever = static function (): void {
    while (session_write_close() && session_start()) {
        usleep(50_000);
    }
};
session_start();
foreach (array_filter(explode(',', $_GET['steps'])) as $step) {
    match ($step) {
        'count' => $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1,
        'enlarge' => $_SESSION['padding'] = str_repeat('x', 1 << 20),
        'pause' => $pause($_GET['barrier']),
        'destroy' => session_destroy(),
        'regenerate' => session_regenerate_id(true),
        'reset' => session_reset(),
        'create-id' => session_create_id(),
        'close' => session_write_close(),
        'gc' => session_gc(),
        'start' => session_start(),
        'register-shutdown' => session_register_shutdown(),
        'print-memory' => printf('%d ', memory_get_usage()),
        'abort' => session_abort(),
        'reopen-forever' => $reopenForever(),
        'end-request' => Coatcheck\Client\Client::endRequest(),
        'lock' => ($lock = Coatcheck\Client\Client::connect($options['socket'])->lock('report'))->acquire(),
        'end-user-sessions' => ($handler?->userSessions('7') ?? Coatcheck\Client\UserSessions::fromExtension('7'))->endOthers(),
        'count-in-destructor' => $counter = new class () {
            public function __destruct()
            {
                $_SESSION['n']++;
            }
        },
    };
}
echo $_SESSION['n'] ?? 'empty';
