<?php

// Pauses while it holds the lock ?name, and reports whether it was still held afterwards.

declare(strict_types=1);

require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';

$lock = Coatcheck\Client\Client::connect()->lock($_GET['name']);
$lock->acquire();
pause();
try {
    $lock->assertHeld();
    $lock->release();
    respond(['result' => 'held']);
} catch (Coatcheck\Exception $e) {
    respond(['result' => $e::class]);
}
