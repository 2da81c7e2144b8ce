<?php

// A front controller. `before` and `after` select what it does around blocking in pause().

declare(strict_types=1);

use Coatcheck\Client\Gate;

require getenv('AUTOLOADER');

match ($_GET['before'] ?? '') {
    '' => null,
    'session' => session_start() && increment_counter(),
    'finish' => fastcgi_finish_request(),
    'release' => Gate::release(),
    // The child inherits the worker's descriptors and lives until the test ends.
    'spawn' => exec('while test -d ' . getenv('TEST_ROOT') . '; do sleep 1; done >/dev/null 2>&1 &'),
};
pause();
match ($_GET['after'] ?? '') {
    '' => respond(['n' => $_SESSION['n'] ?? 0, 'body' => strlen(file_get_contents('php://input'))] + $_SERVER),
    'exit' => exit,
    'exception' => throw new RuntimeException('uncaught'),
    'fatal' => print(str_repeat('x', 1 << 30)),
    'redirect' => header('X-Accel-Redirect: /app/index.php'),
};
