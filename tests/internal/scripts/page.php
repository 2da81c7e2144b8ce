<?php

// Views the session, or with ?increment changes it. ?marker is a file that only a lock holder may create.

declare(strict_types=1);

if (isset($_GET['packages'])) {
    require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';
    Coatcheck\Session\register(['transport' => 'stream']);
}

$started = session_start();
$marker = $started ? $_GET['marker'] ?? null : null;
$isExclusive = $marker === null || @fopen($marker, 'x') !== false;
$n = $started && isset($_GET['increment']) ? increment_counter() : $_SESSION['n'] ?? 0;
pause();
if ($marker !== null && $isExclusive) {
    unlink($marker);
}
$closed = session_write_close();
respond(['n' => $n, 'started' => $started, 'closed' => $closed, 'exclusive' => $isExclusive]);
