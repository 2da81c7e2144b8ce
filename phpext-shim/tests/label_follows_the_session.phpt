--TEST--
coatcheck_session_label(): found by its label, kept by later requests and new ids, and ended by it
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

function labelled(string $label): string
{
    $known = ['phone0', 'tablet', 'guest0', session_id()];
    $byHandle = array_combine(array_map(coatcheck_session_handle(...), $known), $known);
    $ids = array_map(fn ($row) => $byHandle[$row['handle']] ?? 'other', coatcheck_call('server.sessions', ['label' => $label]));
    sort($ids);
    return implode(' ', $ids) ?: 'none';
}
var_dump(coatcheck_session_label('user:42')); // without a session

start('phone0');
$_SESSION['n'] = 1;
var_dump(coatcheck_session_label('user:42'));
session_write_close();
echo 'after the login: ', labelled('user:42'), "\n";

start('phone0');
session_write_close();
echo 'an unchanged session: ', labelled('user:42'), "\n";

start('tablet');
$_SESSION['n'] = 1;
session_write_close();
start('tablet');
coatcheck_session_label('user:42'); // nothing else changes
session_write_close();
echo 'labelled later: ', labelled('user:42'), "\n";

$id = 'phone0';
foreach ([true, false] as $delete) {
    foreach (['native', 'SessionHandler'] as $handler) {
        $handler === 'native' || session_set_save_handler(new SessionHandler(), false);
        start($id);
        $_SESSION['n'] = 2;
        session_regenerate_id($delete);
        $new = session_id();
        session_write_close();
        echo $handler, $delete ? ', the old id is deleted: ' : ', the old id stays: ';
        echo str_contains(labelled('user:42'), $new) ? 'the new id has the label' : labelled('user:42'), "\n";
        $delete && start($id .= '0') && coatcheck_session_label('user:42') && $_SESSION['n'] = 3;
        session_write_close();
    }
}

start($id);
session_destroy();
start('guest0');
$_SESSION['n'] = 1;
session_write_close();
echo 'a new session after a logout: ', str_contains(labelled('user:42'), 'guest0') ? 'labelled' : 'no label', "\n";

start('tablet');
echo 'ended: ', coatcheck_session_end_others('user:42'), "\n";
echo 'left: ', labelled('user:42'), "\n";
coatcheck_session_label('');
session_write_close();
echo 'without a label: ', labelled('user:42'), "\n";

try {
    coatcheck_session_label(str_repeat('x', 256));
} catch (ValueError $e) {
    echo $e->getMessage(), "\n";
}
?>
--EXPECT--
bool(false)
bool(true)
after the login: phone0
an unchanged session: phone0
labelled later: phone0 tablet
native, the old id is deleted: the new id has the label
SessionHandler, the old id is deleted: the new id has the label
native, the old id stays: the new id has the label
SessionHandler, the old id stays: the new id has the label
a new session after a logout: no label
ended: 4
left: tablet
without a label: none
coatcheck_session_label(): Argument #1 ($label) must be at most 255 bytes long
