<?php

// A page of a site whose store is full. It reads the cache entries ?keys, and writes those that are
// missing. With ?user, it counts that user's requests in the session. The cache is on the Redis server
// at ?redis if that is given. With ?transaction, it writes the entries in one transaction to the Redis
// server or endpoint at that address. A key of the form GROUP/NAME is in the bucket GROUP.

declare(strict_types=1);

const SESSION_BYTES = 8000;
const ENTRY_BYTES = 3800;

if (isset($_GET['redis'])) {
    $redis = new Redis();
    $redis->pconnect($_GET['redis']);
    $get = $redis->get(...);
    $set = $redis->set(...);
} else {
    $locate = static fn (string $key) => ['bucket' => (string) strstr($key, '/', true), 'key' => $key];
    $get = static fn (string $key) => coatcheck_call('kv.get', $locate($key));
    $set = static fn (string $key, string $value) => coatcheck_call(
        'kv.set',
        $locate($key) + ['value' => $value, 'evictable' => true],
    );
}

session_start();
if (isset($_GET['user'])) {
    $_SESSION['user'] = $_GET['user'];
    $_SESSION['profile'] ??= random_bytes(SESSION_BYTES);
}
$count = increment_counter();
session_write_close();

if (isset($_GET['transaction'])) {
    $transaction = new Redis();
    $transaction->connect($_GET['transaction']);
    $transaction->multi();
    $set = $transaction->set(...);
}

$hits = 0;
foreach (explode(',', $_GET['keys']) as $key) {
    if (is_string($get($key))) {
        $hits++;
    } else {
        $set($key, random_bytes(ENTRY_BYTES));
    }
}
if (isset($transaction)) {
    $replies = $transaction->exec();
    if (!is_array($replies) || in_array(false, $replies, true)) {
        throw new RuntimeException('The transaction failed: ' . $transaction->getLastError());
    }
}
respond(['n' => $count, 'hits' => $hits]);
