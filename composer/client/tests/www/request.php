<?php

/**
 * Runs the scenario named by ?do= over the stream transport.
 */

declare(strict_types=1);

use Coatcheck\Client\Client;

require getenv('COATCHECK_TEST_BOOTSTRAP');

$client = Client::connect(getenv('COATCHECK_TEST_SOCKET'), [
    'transport' => 'stream',
    'timeout' => $_GET['timeout'] ?? 5.0,
]);

/**
 * Acquires a lock that no destructor releases.
 */
$leakLock = static function (string $name) use ($client): void {
    $client->acquireLock($name, 'token of ' . $name, 30.0, bound: true);
};

echo json_encode(match ($_GET['do']) {
    'connections' => $client->status()['connections'],
    'leak lock' => $leakLock($_GET['lock']),
    'leak lock and crash' => [$leakLock($_GET['lock']), ini_set('memory_limit', '4M'), str_repeat('x', 100 << 20)],
    'leak lock to child' => [
        $leakLock($_GET['lock']),
        exec('tail -f --pid=' . (int) $_GET['daemon'] . ' /dev/null >/dev/null 2>&1 &'),
    ][0],
    'leak lock and time out' => [
        $leakLock($_GET['lock']),
        exec('kill -STOP ' . (int) $_GET['daemon']),
        $client->set('large', str_repeat('x', 8 << 20)),
    ],
    'two clients' => [
        $client->status()['connections'],
        Client::connect(getenv('COATCHECK_TEST_SOCKET'), ['transport' => 'stream'])->status()['connections'],
    ],
    'hold in a late shutdown function' => register_shutdown_function(static function () use ($client, $leakLock): void {
        $leakLock($_GET['lock']);
        // no other shutdown function runs
        exit(json_encode($client->lockInfo($_GET['lock']) !== null));
    }),
    'exit mid-response' => (static function () use ($client): void {
        // The request ends while the response is still arriving, and nothing reads the rest.
        pcntl_async_signals(true);
        pcntl_signal(SIGALRM, static fn () => exit('exited mid-response'));
        pcntl_alarm(1);
        $client->get('key');
    })(),
    'large' => strlen((string) $client->get('large')) . ' ' . var_export($client->set('large', str_repeat('x', 500_000)), true),
    'get twice' => array_map(static function (string $key) use ($client): ?string {
        try {
            return $client->get($key);
        } catch (Coatcheck\Exception $exception) {
            return $exception->getMessage();
        }
    }, ['first', 'second']),
    'get' => $client->get($_GET['key']),
});
