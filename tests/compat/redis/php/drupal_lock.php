<?php

// Contends for a short-lived lock with the command sequences of Drupal's Redis lock backend, which
// ignores the result of WATCH. Each transaction also reads the key, to see whose lock it changed.
// Arguments: socket, number of transactions to commit.

declare(strict_types=1);

require __DIR__ . '/check.php';

const KEY = 'drupal:lock:cron';

/** Runs $change in a transaction if $owner holds the lock, and returns whether it committed. */
function change_own_lock(Redis $redis, string $owner, Closure $pause, Closure $change): bool
{
    $redis->watch(KEY);
    if ($redis->get(KEY) !== $owner) {
        $redis->unwatch();
        return false;
    }
    $pause();
    $redis->multi()->get(KEY);
    $change();
    $results = $redis->exec();
    if (!$results) {
        return false;
    }
    assert_same('owner of the changed lock', $owner, $results[0]);
    return true;
}

$redis = new Redis();
$redis->connect($argv[1]);
$owner = bin2hex(random_bytes(8));
$renew = static fn () => $redis->psetex(KEY, 50, $owner);
$release = static fn () => $redis->del(KEY);
$work = static fn () => usleep(random_int(0, 2000));
$outliveLock = static function () use ($redis, $owner): void {
    while ($redis->get(KEY) === $owner) {
        usleep(5000);
    }
};
$acquire = static function () use ($redis, $owner): void {
    while (!$redis->set(KEY, $owner, ['nx', 'px' => 50])) {
        usleep(2000);
    }
};

foreach ([$renew, $release] as $change) {
    $acquire();
    assert_same('change of an expired lock', false, change_own_lock($redis, $owner, $outliveLock, $change));
}
$committed = 0;
while ($committed < (int) $argv[2]) {
    $acquire();
    $committed += (int) change_own_lock($redis, $owner, $work, $renew);
    $committed += (int) change_own_lock($redis, $owner, $work, $release);
}
