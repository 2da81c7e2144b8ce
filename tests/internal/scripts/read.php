<?php

// Prints the session data.

declare(strict_types=1);

$started = session_start(['read_and_close' => true]);
respond(['data' => $started ? $_SESSION : null, 'started' => $started]);
