<?php

// Increments the counter and reports CLOCK_MONOTONIC timestamps for each phase. With ?size, it also
// verifies the previous payload and stores a new random one of that many bytes.

declare(strict_types=1);

$invoked = hrtime(true);
$started = session_start();
$granted = hrtime(true);
$n = $started ? increment_counter() : null;
$size = (int) ($_GET['size'] ?? 0);
$intact = true;
if ($started && $size > 0) {
    $intact = !isset($_SESSION['sum']) || hash('xxh3', $_SESSION['bytes']) === $_SESSION['sum'];
    $_SESSION['bytes'] = random_bytes($size);
    $_SESSION['sum'] = hash('xxh3', $_SESSION['bytes']);
}
pause();
$releasing = hrtime(true);
$closed = $started && session_write_close();
respond([
    'n' => $n, 'started' => $started, 'closed' => $closed, 'intact' => $intact,
    'invoked_ns' => $invoked, 'granted_ns' => $granted, 'releasing_ns' => $releasing, 'completed_ns' => hrtime(true),
]);
