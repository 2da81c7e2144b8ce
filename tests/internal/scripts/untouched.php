<?php

// Starts a session without modifying it.

declare(strict_types=1);

$started = session_start();
pause();
respond(['started' => $started, 'data' => $_SESSION, 'id' => session_id(), 'pid' => getmypid()]);
