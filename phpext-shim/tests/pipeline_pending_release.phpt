--TEST--
A failed release is sent again after a pipeline that the daemon has refused
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon(<<<'PHP'
    fn (array $request) => in_array($request[2], ['lock.release', 'kv.incr_by'], true)
        ? FakeDaemon::error($request, 'unavailable', 'no quorum', ['reason' => 'no_quorum'])
        : FakeDaemon::result($request, ['fencing_token' => 1])
    PHP);
coatcheck_call('lock.acquire', ['name' => 'outer', 'token' => 't', 'bound' => true]);
coatcheck_call('lock.acquire', ['name' => 'inner', 'token' => 't', 'bound' => true]);
coatcheck_pipeline([['lock.release', ['name' => 'inner', 'token' => 't']]]);
coatcheck_pipeline([['kv.incr_by', ['key' => 'a']], ['kv.incr_by', ['key' => 'b']]]);
coatcheck_call('lock.info', ['name' => 'inner']);
coatcheck_call('lock.info', ['name' => 'inner']);
echo implode(' ', array_slice($fake->methods(), -4)), "\n";
?>
--EXPECT--
kv.incr_by lock.release lock.info lock.info
