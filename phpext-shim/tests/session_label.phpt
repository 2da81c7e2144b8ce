--TEST--
The label comes from the session's data, so it survives ID regeneration and encryption
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

function stored_label(string $id): string
{
    return coatcheck_call('server.sessions', ['id' => $id])[0]['label'] ?? 'none';
}

function write_session(string $id, array $data): string
{
    start_session($id);
    $_SESSION = $data;
    session_write_close();
    return stored_label($id);
}

echo 'without the setting: ', write_session('phone', ['user' => ['id' => 42]]), "\n";
ini_set('coatcheck.label_key', 'user.id');
echo 'unchanged: ', write_session('phone', ['user' => ['id' => 42]]), "\n";
ini_set('coatcheck.label_key', '');
echo 'changed by a script without the setting: ', write_session('phone', ['user' => ['id' => 42], 'n' => 1]), "\n";
ini_set('coatcheck.label_key', 'user.id');

class EncodingHandler extends SessionHandler
{
    public function read($id): string
    {
        return strrev(parent::read($id));
    }

    public function write($id, $data): bool
    {
        return parent::write($id, strrev($data));
    }
}

foreach (['native', 'wrapped'] as $handler) {
    if ($handler === 'wrapped') {
        session_set_save_handler(new EncodingHandler(), false);
    }
    foreach (['deleted' => true, 'retained' => false] as $outcome => $delete) {
        write_session("$handler-$outcome", ['user' => ['id' => 42]]);
        start_session("$handler-$outcome");
        session_regenerate_id($delete);
        session_write_close();
        echo "$handler, old ID $outcome: ", stored_label(session_id()), "\n";
    }
}
echo 'the next session of this request: ', write_session('guest', ['n' => 1]), "\n";

write_session('tablet', ['user' => ['id' => 42]]);
start_session('tablet');
$others = ['prefix' => coatcheck_session_settings()['prefix'], 'label' => '42', 'except' => 'tablet'];
echo 'ended: ', coatcheck_call('session.end', $others), "\n";
session_write_close();
echo 'remaining: ', stored_label('tablet'), "\n";
echo 'after a logout: ', write_session('tablet', ['user' => null]), "\n";

write_session('customer', ['user' => ['id' => 7]]);
start_session('guest');
(new SessionHandler())->write('customer', 'edited');
session_write_close();
echo 'written from another session: ', stored_label('customer'), "\n";
?>
--EXPECT--
without the setting: none
unchanged: 42
changed by a script without the setting: 42
native, old ID deleted: 42
native, old ID retained: 42
wrapped, old ID deleted: 42
wrapped, old ID retained: 42
the next session of this request: none
ended: 7
remaining: 42
after a logout: none
written from another session: 7
