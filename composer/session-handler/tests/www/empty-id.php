<?php

declare(strict_types=1);

require __DIR__ . '/support.php';

session_start();
echo json_encode([
    $handler->read(''), $handler->read(null), $handler->destroy(''), $handler->destroy(null),
    $handler->info(), $handler->validateId(''), @$handler->write('', 'data'),
]);
