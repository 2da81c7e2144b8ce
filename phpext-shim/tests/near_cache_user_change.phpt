--TEST--
A connection, its near cache and its locks outlast a change of user only until the script ends
--EXTENSIONS--
posix
--SKIPIF--
<?php
if (posix_geteuid() !== 0) {
    exit('skip requires root');
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
chmod($daemon->socket, 0600);
set_value('key', 'secret');
$ini = is_file(ini_get('extension_dir') . '/posix.so') ? ['extension' => 'posix'] : [];

echo "between requests\n";
$server = new WebServer(['read.php' => <<<'PHP'
    posix_seteuid((int) $_GET['user']);
    try {
        echo coatcheck_call('kv.get', ['key' => 'key']), "\n";
    } catch (Coatcheck\ConnectionException $e) {
        echo $e->getReason(), "\n";
    }
    posix_seteuid(0);
    echo preg_match_all('~ r--s .* /memfd:~', file_get_contents('/proc/self/maps')), " mapped\n";
    PHP], $ini);
foreach ([0, 65534, 0] as $user) {
    echo $server->request("/read.php?user=$user");
}

echo "within a script\n";
$worker = new Worker(<<<'PHP'
    $lock = ['name' => 'job', 'token' => 'mine'];
    coatcheck_call('lock.acquire', $lock + ['bound' => true, 'worker' => true]);
    posix_seteuid(65534);
    coatcheck_end_request();
    send_line(coatcheck_call('kv.get', ['key' => 'key']));
    pause();
    var_dump(coatcheck_call('lock.release', $lock));
    posix_seteuid(0);
    PHP, $ini);
echo $worker->readLine(), "\n";
var_dump($daemon->countLocks());
$worker->resume();
echo $worker->wait();
?>
--EXPECT--
between requests
secret
1 mapped
permission_denied
0 mapped
secret
1 mapped
within a script
secret
int(1)
bool(true)
