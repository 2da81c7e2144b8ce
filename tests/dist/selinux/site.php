<?php

declare(strict_types=1);

function incrementCounter(): int
{
    if (getenv('POOL') === 'package') {
        require __DIR__ . '/session-handler/autoload.php';
        Coatcheck\Session\register();
    }
    session_id($_GET['session']);
    if (!session_start()) {
        exit('session_start() failed');
    }
    $_SESSION['counter'] = ($_SESSION['counter'] ?? 0) + 1;

    return $_SESSION['counter'];
}

/** Holds the session's lock until the test creates the file "proceed". */
function holdSession(): int
{
    $counter = incrementCounter();
    while (!file_exists(__DIR__ . '/proceed')) {
        usleep(100_000);
    }
    if (isset($_GET['crash'])) {
        posix_kill(getmypid(), 9);
    }

    return $counter;
}

/** Returns how many of ten reads of a warm key hit the near cache. */
function countNearCacheHits(): int
{
    ephpm_kv_set('key', 'value');
    readKeyTenTimes();
    $earlierHits = coatcheck_near_cache_hits();
    readKeyTenTimes();

    return coatcheck_near_cache_hits() - $earlierHits;
}

function readKeyTenTimes(): void
{
    for ($i = 0; $i < 10; $i++) {
        ephpm_kv_get('key');
    }
}

echo match ($_GET['action']) {
    'handler' => ini_get('session.save_handler'),
    'increment' => incrementCounter(),
    'hold' => holdSession(),
    'hits' => countNearCacheHits(),
    'open' => fopen($_GET['path'], 'r') ? 'allowed' : 'failed',
    'connect' => stream_socket_client('unix://' . $_GET['path']) ? 'allowed' : 'failed',
};
