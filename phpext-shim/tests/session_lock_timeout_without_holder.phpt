--TEST--
The lock timeout warning handles a lock that has waiters but no holder
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon(<<<'PHP'
    fn (array $request) => match (true) {
        $request[2] !== 'session.open' => FakeDaemon::session($request),
        $request[3]['policy'] === 'fail' => FakeDaemon::error($request, 'busy', 'the lock is busy', ['reason' => 'wait_timeout', 'waited_ms' => 0, 'waiters' => 64]),
        default => FakeDaemon::result($request, ['data' => new Bin(''), 'found' => false, 'fencing_token' => 7, 'locked' => false, 'waited_ms' => 0]),
    }
    PHP);
use_coatcheck_sessions();
ini_set('error_log', $error_log = temp_dir() . '/error.log');
foreach (['unlocked', 'readonly', 'fail'] as $policy) {
    ini_set('coatcheck.lock_failure', $policy);
    var_dump(start_session('free'));
    session_abort();
    coatcheck_end_request();
}
readfile($error_log);
?>
--EXPECTF--
bool(true)
bool(true)

Warning: session_start(): coatcheck at %s: timed out after 0.0 s waiting for session %x: other requests are ahead in the lock queue; the session was not started (coatcheck.lock_failure=fail) in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
[%s] coatcheck at %s: timed out after 0.0 s waiting for session %x: other requests are ahead in the lock queue; continuing without the lock; the write will fail on conflict (coatcheck.lock_failure=unlocked)
[%s] coatcheck at %s: timed out after 0.0 s waiting for session %x: other requests are ahead in the lock queue; continuing read-only; changes will be discarded (coatcheck.lock_failure=readonly)
