<?php

// Executes one session operation for each line that the test sends, and reports what an application
// could observe. Between two operations the request is paused, so the test sets the order.

declare(strict_types=1);

$warnings = [];
set_error_handler(static function (int $level, string $message) use (&$warnings): bool {
    if (error_reporting() & $level) {
        $warnings[] = $message;
    }
    return true;
});

ini_set('session.use_strict_mode', $_GET['strict']);
$control = stream_socket_client("unix://{$_GET['control']}");
fwrite($control, getmypid() . "\n");

while (($line = fgets($control)) !== false) {
    [$operation, $argument, $value] = explode(' ', trim($line)) + ['', '', ''];
    $warnings = [];
    if (in_array($operation, ['exit', 'fatal', 'throw'], true)) {
        restore_error_handler(); // warnings during shutdown appear in the response
        match ($operation) {
            'exit' => exit,
            'fatal' => strlen(str_repeat($line, 1 << 30)), // exceeds memory_limit
            'throw' => throw new RuntimeException('uncaught'),
        };
    }
    try {
        $result = match ($operation) {
            'read' => true,
            'write' => (bool) $_SESSION[$argument] = $value,
            'unset' => (static function () use ($argument): bool {
                unset($_SESSION[$argument]);
                return true;
            })(),
            'inflate' => (bool) $_SESSION['large'] = str_repeat('x', 17 << 20),
            'clear' => session_unset(),
            'write_in_destructor' => (bool) $late = new class ($argument, $value) {
                public function __construct(private string $key, private string $value)
                {
                }

                public function __destruct()
                {
                    $_SESSION[$this->key] = $this->value;
                }
            },
            'write_unserializable' => (bool) $_SESSION['closure'] = static fn () => null,
            'start' => session_start(),
            'read_and_close' => session_start(['read_and_close' => true]),
            'regenerate' => session_regenerate_id($argument === 'true'),
            'destroy' => session_destroy(),
            'close' => session_write_close(),
            'abort' => session_abort(),
            'reset' => session_reset(),
            'gc' => session_gc(),
            'use' => session_id($argument) !== false,
            'ini' => ini_set($argument, $value) !== false,
        };
    } catch (Error $error) {
        $result = $error::class;
        $warnings[] = $error->getMessage();
    }
    fwrite($control, json_encode([
        'result' => $result,
        'active' => session_status() === PHP_SESSION_ACTIVE,
        'id' => session_id(),
        'data' => http_build_query(array_map(static fn ($text) => substr($text, 0, 20), array_filter($_SESSION ?? [], is_string(...)))),
        'warnings' => $warnings,
    ]) . "\n");
}
