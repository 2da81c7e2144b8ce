--TEST--
Running out of memory in session_start() preserves the session, but explicit logouts still apply
--SKIPIF--
<?php
if (getenv('VALGRIND_OPTS') !== false) {
    die('skip memory_limit is not enforced under Valgrind');
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

/** Runs $code under a low memory_limit and reports what happened to a session of $mib MiB. */
function run_out_of_memory(Daemon $daemon, int $mib, string $code, array $ini = []): string
{
    RawClient::call($daemon->socket, 'session.destroy', ['id' => 'big']);
    ini_set('session.serialize_handler', $ini['session.serialize_handler'] ?? 'php');
    start_session('big');
    $_SESSION = ['big' => str_repeat('x', $mib << 20)];
    session_write_close();
    $before = read_session($daemon->socket, 'big');
    $worker = new Worker($code, ['memory_limit' => '6M'] + $ini);
    $output = $worker->wait();
    $after = read_session($daemon->socket, 'big');
    return match (true) {
        !str_contains($output, 'Allowed memory size') => "no fatal error: $output",
        $after === $before => 'preserved',
        default => $after === null ? 'destroyed' : "\"$after\"",
    } . ($daemon->countLocks() === 0 ? '' : ', locked');
}

$wrapped = 'class Wrapper extends SessionHandler {
    public function read($id): string|false { return parent::read($id); }
    public function destroy($id): bool { return parent::destroy($id); }
}
session_set_save_handler(new Wrapper());
start_session("big");';
$exhaustMemory = 'str_repeat("x", 20 << 20);';

echo 'while reading: ', run_out_of_memory($daemon, 5, 'start_session("big");'), "\n";
foreach (['php', 'php_serialize'] as $serializer) {
    foreach (['1', '0'] as $lazy) {
        $ini = ['session.serialize_handler' => $serializer, 'session.lazy_write' => $lazy];
        echo "while decoding, $serializer, lazy_write $lazy: ", run_out_of_memory($daemon, 3, 'start_session("big");', $ini), "\n";
    }
}
echo 'read_and_close: ', run_out_of_memory($daemon, 3, 'start_session("big", ["read_and_close" => true]);'), "\n";
echo 'wrapping handler: ', run_out_of_memory($daemon, 3, $wrapped), "\n";
echo 'emptied before: ', run_out_of_memory($daemon, 1, 'start_session("big"); $_SESSION = []; ' . $exhaustMemory), "\n";
echo 'unset before: ', run_out_of_memory($daemon, 1, 'start_session("big"); session_unset(); ' . $exhaustMemory), "\n";
echo 'destroyed before: ', run_out_of_memory($daemon, 1, 'start_session("big"); session_destroy(); ' . $exhaustMemory), "\n";
echo 'destroyed after: ', run_out_of_memory($daemon, 1, 'start_session("big"); register_shutdown_function("session_destroy"); ' . $exhaustMemory), "\n";
?>
--EXPECT--
while reading: preserved
while decoding, php, lazy_write 1: preserved
while decoding, php, lazy_write 0: preserved
while decoding, php_serialize, lazy_write 1: preserved
while decoding, php_serialize, lazy_write 0: preserved
read_and_close: preserved
wrapping handler: preserved
emptied before: ""
unset before: ""
destroyed before: destroyed
destroyed after: destroyed
