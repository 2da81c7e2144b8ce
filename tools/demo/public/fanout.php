<?php

/**
 * Sends 20 concurrent requests on one session and stores the result in the visitor's session for
 * index.php. With `Accept: application/json` it returns the result instead.
 */

declare(strict_types=1);

namespace Coatcheck\Demo;

require __DIR__ . '/../src/session.php';
require __DIR__ . '/../src/FanOut.php';

const REQUESTS = 20;

if ($_SERVER['REQUEST_METHOD'] !== 'POST') {
    header('Allow: POST');
    http_response_code(405);
    exit("Method not allowed: use POST.\n");
}

/**
 * Resets the counter and closes the session, which releases its lock.
 *
 * @param key-of<SCENARIOS> $locking
 * @return array<string, string> the session's cookie
 */
function resetCounter(string $locking): array
{
    if (!startSession($locking)) {
        http_response_code(503);
        exit("failed to start the session\n");
    }
    $_SESSION['hits'] = $locking === 'merge' ? [] : 0;
    $cookie = [session_name() => session_id()];
    session_write_close();

    return $cookie;
}

/** @param key-of<SCENARIOS> $locking */
function readCounter(string $locking): int
{
    startSession($locking);
    $hits = $_SESSION['hits'] ?? 0;
    session_abort();

    return is_array($hits) ? count($hits) : $hits;
}

$locking = getLockingMode();
$paths = array_map(static fn (int $n): string => "/hit.php?locking=$locking&n=$n", range(0, REQUESTS - 1));

$cookie = resetCounter($locking);
$responses = FanOut::toDemo()->getAll($paths, $cookie);
$result = [
    'locking' => $locking,
    'sent' => REQUESTS,
    'ok' => count(array_filter($responses, static fn (array $response): bool => $response['status'] === 200)),
    'saved' => readCounter($locking),
    'responses' => $responses,
];

if (str_contains($_SERVER['HTTP_ACCEPT'] ?? '', 'application/json')) {
    header('Content-Type: application/json');
    header('Cache-Control: no-store');
    echo json_encode($result, JSON_THROW_ON_ERROR);
    exit;
}

startSession('on');
$_SESSION['results'][$locking] = $result;
session_write_close();
header('Location: /#' . $locking, true, 303);
