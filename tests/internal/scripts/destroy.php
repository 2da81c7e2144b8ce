<?php

// Destroys the session, as on logout.

declare(strict_types=1);

$started = session_start();
$destroyed = session_destroy();
respond(['started' => $started, 'destroyed' => $destroyed]);
