<?php

declare(strict_types=1);

// Calls one method as Moodle's cron does: without init(), and after output, which freezes PHP's
// session settings.
$handler = require __DIR__ . '/setup.php';
echo "\n";
$result = $handler->{$argv[1]}(...array_slice($argv, 2));
echo json_encode([$result, $handler->deleted]);
