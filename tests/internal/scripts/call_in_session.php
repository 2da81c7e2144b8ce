<?php

// Pauses with the session open, then makes a KV call before closing it.

declare(strict_types=1);

session_start();
$n = increment_counter();
pause();
try {
    $result = coatcheck_kv_get('something');
} catch (Coatcheck\Exception $e) {
    $result = $e::class;
}
$closed = session_write_close();
respond(['n' => $n, 'result' => $result]);
