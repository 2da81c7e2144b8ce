<?php

// Increments the counter, pauses with the session open, and reports the value after the write.

declare(strict_types=1);

$started = session_start();
$n = $started ? increment_counter() : null;
pause();
$closed = session_write_close();
respond(['n' => $n, 'started' => $started, 'closed' => $closed, 'pid' => getmypid(), 'id' => session_id()]);
