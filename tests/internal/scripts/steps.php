<?php

// Starts the session and runs the comma-separated steps in ?do, such as set:user:eve,pause,move.

declare(strict_types=1);

$call = 'coatcheck_call';
if (isset($_GET['packages'])) {
    require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';
    $handler = isset($_GET['stage'])
        ? Coatcheck\Session\migrate($_GET['stage'], ['transport' => 'stream', 'prefix' => 'new'], new Coatcheck\Session\Tests\MinimalHandler(
            new Coatcheck\Session\Handler(['transport' => 'stream', 'prefix' => 'old', 'lock_wait' => 0]),
        ))
        : Coatcheck\Session\register(['transport' => 'stream']);
    $call = Coatcheck\Client\Client::connect(options: ['transport' => 'stream'])->call(...);
}

if (isset($_GET['throw_on_warning'])) { // as Magento does
    set_error_handler(static fn (int $level, string $message) => throw new ErrorException($message, severity: $level));
}

ini_set('coatcheck.label_key', $_GET['label_key'] ?? 'user');
session_start();
$fields = ['read' => count($_SESSION)];
foreach (array_filter(explode(',', $_GET['do'])) as $step) {
    [$action, $key, $value] = explode(':', $step) + [null, null, null];
    $fields[$action] = match ($action) {
        'set' => $_SESSION[$key] = $value,
        'unset' => $_SESSION = array_diff_key($_SESSION, [$key => true]),
        'move' => session_regenerate_id(true),
        'copy' => session_regenerate_id(false),
        'destroy' => session_destroy(),
        'destroy_at_shutdown' => register_shutdown_function([new class {
            public function destroy(): void
            {
                session_destroy();
            }
        }, 'destroy']),
        'destroy_at_shutdown_in_handler' => register_shutdown_function([new class extends SessionHandler {
            public function destroy(string $id = ''): bool
            {
                return session_destroy();
            }
        }, 'destroy']),
        'grow' => [ini_set('memory_limit', '16M'), $_SESSION['large'] = str_repeat('x', (int) $key << 20)],
        'abort' => session_abort(),
        'reopen' => session_write_close() && session_start(),
        'pause' => pause(),
        'spawn' => exec('tail -f --pid=' . (int) $key . ' /dev/null >/dev/null 2>&1 &'), // outlives the worker
        'leak_lock' => $call('lock.acquire', ['name' => $key, 'token' => 'leaked', 'bound' => true]),
        'unregister' => array_map(spl_autoload_unregister(...), spl_autoload_functions()),
        'exhaust' => (static function (int $size): never {
            ini_set('memory_limit', '16M');
            for ($strings = [];;) {
                $strings[] = str_repeat('x', $size);
            }
        })((int) $key),
        'exit' => exit,
    };
}
session_write_close();
respond($fields + [
    'id' => session_id(),
    'error' => isset($handler) ? $handler->lastError() : coatcheck_session_last_error(),
]);
