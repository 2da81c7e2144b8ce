<?php

// Pauses while it holds its session and the lock ?name, and reports whether that was still held.
// With ?packages it uses the Composer packages. With ?abandon it ends without releasing anything.

declare(strict_types=1);

if (isset($_GET['packages'])) {
    require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';
    $options = ['transport' => 'stream'];
    Coatcheck\Session\register($options + ['lock_lease' => ini_get('coatcheck.lock_lease')]);
    $call = Coatcheck\Client\Client::connect(ini_get('coatcheck.socket'), $options)->call(...);
}
$call ??= coatcheck_call(...);
$lock = ['name' => $_GET['name'], 'token' => 'holder'];

session_start();
$_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
$call('lock.acquire', $lock + ['bound' => true]);
pause();
if (isset($_GET['abandon'])) {
    respond([]);
    exit;
}
session_write_close();
respond(['result' => $call('lock.release', $lock) ? 'held' : 'lost']);
