<?php

// Runs the step ?do of a visit in the soak test, with the extension or else the Composer packages.
// ?visit makes the names of its keys, locks and label unique.

declare(strict_types=1);

use Coatcheck\Client\Client;
use Coatcheck\Client\UserSessions;
use Coatcheck\Session\Handler;

require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';

function ttl_seconds(): int
{
    return (int) ini_get('session.gc_maxlifetime');
}

/** Returns 2 KiB that another request can verify. */
function page_of(int $visit): string
{
    $page = '';
    for ($block = 0; $block < 32; $block++) {
        $page .= hash('sha512', "$visit:$block", true);
    }
    return $page;
}

function require_true(bool $condition, string $failure): void
{
    if (!$condition) {
        throw new RuntimeException($failure);
    }
}

function start_session(): void
{
    require_true(session_start(), 'Failed to start the session');
}

function count_in_session(): array
{
    start_session();
    $n = increment_counter();
    $_SESSION['cart'] = random_bytes(1024);
    pause();
    return ['n' => $n];
}

/** Reads and writes in separate requests, so that only the lock protects the counter. */
function count_under_lock(Client $client, string $name): array
{
    $increment = static function () use ($client, $name): int {
        $n = (int) $client->get($name) + 1;
        pause();
        $client->set($name, (string) $n, ttlSeconds: ttl_seconds());
        return $n;
    };
    return ['n' => $client->lock($name)->run($increment, waitSeconds: (int) $_GET['wait_seconds'])];
}

function log_in(string $user): array
{
    $fields = count_in_session();
    if (isset($_GET['regenerate'])) {
        require_true(session_regenerate_id(true), 'Failed to regenerate the ID');
    }
    $_SESSION['user'] = $user;
    return $fields + ['id' => session_id()];
}

function end_other_sessions(?Handler $handler, string $user): array
{
    start_session();
    $sessions = $handler?->userSessions($user) ?? UserSessions::fromExtension($user);
    return ['listed' => count($sessions->list()), 'ended' => $sessions->endOthers()];
}

/** Everything that it stores is left to expire, unless read_cache() flushes it. */
function fill_cache(Client $client, int $visit): array
{
    $client->bucket("visit-$visit")->set('page', page_of($visit), ttlSeconds: ttl_seconds());
    $client->bucket('pages')->withEvictableWrites()->set("page-$visit", page_of($visit), ttlSeconds: ttl_seconds());
    $client->acquireLock("job-$visit", bin2hex(random_bytes(16)), leaseSeconds: ttl_seconds());
    return [];
}

function read_cache(Client $client, int $visit): array
{
    $own = $client->bucket("visit-$visit");
    require_true($own->get('page') === page_of($visit), 'A cached value is missing or wrong');
    if ($visit % 2 === 0) {
        $own->flush();
        require_true($own->get('page') === null, 'A value has survived the flush of its bucket');
    }

    // In a cluster, a value must be a second old to enter the near cache. The second read is a hit.
    $pages = $client->bucket('pages');
    $earlier = $visit - 10;
    for ($read = 0; $read < 2; $read++) {
        $page = $pages->get("page-$earlier");
        require_true($page === null || $page === page_of($earlier), 'A shared value is wrong');
    }
    if ($visit % 101 === 0) {
        $client->call('kv.flush', ['bucket' => 'pages', 'by_prefix' => true]);
        require_true($pages->get("page-$visit") === null, 'A value has survived a flush by prefix');
    }
    return [];
}

function report_progress(string $line): void
{
    echo $line, "\n";
    ob_flush();
    flush();
}

/**
 * Takes the session's lock and two named locks, and reports its PID. With ?write, it goes on to
 * increment both counters. It never returns, so that the signal cannot hit another request.
 */
function await_kill(Client $client, string $name): never
{
    start_session();
    increment_counter();
    $contended = $client->lock($name);
    $contended->acquire();
    $uncontended = $client->lock("$name-uncontended");
    $uncontended->acquire();
    $n = (int) $client->get($name) + 1;
    report_progress((string) getmypid());
    if (isset($_GET['write'])) {
        pause();
        $client->set($name, (string) $n, ttlSeconds: ttl_seconds());
        report_progress('value');
        session_write_close();
        report_progress('session');
    }
    while (true) {
        sleep(1);
    }
}

$_SERVER['COATCHECK_ROUTE'] = $_GET['route'];
$handler = extension_loaded('coatcheck') ? null : Coatcheck\Session\register();
$client = Client::connect();
$visit = (int) $_GET['visit'];
$user = "user-$visit";
$counter = "counter-$visit";

respond(match ($_GET['do']) {
    'count_in_session' => count_in_session(),
    'count_under_lock' => count_under_lock($client, $counter),
    'log_in' => log_in($user),
    'end_others' => end_other_sessions($handler, $user),
    'log_out' => count_in_session() + ['destroyed' => session_destroy()],
    'fill_cache' => fill_cache($client, $visit),
    'read_cache' => read_cache($client, $visit),
    'await_kill' => await_kill($client, $counter),
} + ['ok' => 1]);
