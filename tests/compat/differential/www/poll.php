<?php

// Reads the session or a value repeatedly, before it sends any header. Sleeps for ?sleep seconds halfway.

declare(strict_types=1);

// nginx fails only if its buffer ends within the headers, so large ones make that likely.
header('X-Padding: ' . str_repeat('x', 2800));

for ($i = 0; $i < 14; $i++) {
    if ($i === 7) {
        sleep((int) ($_GET['sleep'] ?? 0));
    }
    if ($_GET['kind'] === 'value') {
        ephpm_kv_get('key');
        continue;
    }
    if ($_GET['kind'] === 'new-handler') {
        require __DIR__ . '/migrate.php';
    }
    session_start();
    session_abort();
}
