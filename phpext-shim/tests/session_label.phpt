--TEST--
A label survives later requests and ID regeneration, and selects sessions to end
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

function ids_with_label(string $label): string
{
    $known = ['phone0', 'tablet', 'guest0', session_id()];
    $byHandle = array_combine(array_map(coatcheck_session_handle(...), $known), $known);
    $ids = array_map(fn ($row) => $byHandle[$row['handle']] ?? 'other', coatcheck_call('server.sessions', ['label' => $label]));
    sort($ids);
    return implode(' ', $ids) ?: 'none';
}
var_dump(coatcheck_session_label('user:42')); // without a session

start_session('phone0');
$_SESSION['n'] = 1;
var_dump(coatcheck_session_label('user:42'));
session_write_close();
echo 'after the login: ', ids_with_label('user:42'), "\n";

start_session('phone0');
session_write_close();
echo 'an unchanged session: ', ids_with_label('user:42'), "\n";

start_session('tablet');
$_SESSION['n'] = 1;
session_write_close();
start_session('tablet');
coatcheck_session_label('user:42'); // nothing else changes
session_write_close();
echo 'labeled later: ', ids_with_label('user:42'), "\n";

$id = 'phone0';
foreach ([true, false] as $delete) {
    foreach (['native', 'SessionHandler'] as $handler) {
        if ($handler === 'SessionHandler') {
            session_set_save_handler(new SessionHandler(), false);
        }
        start_session($id);
        $_SESSION['n'] = 2;
        session_regenerate_id($delete);
        $new = session_id();
        session_write_close();
        echo $handler, $delete ? ', old ID deleted: ' : ', old ID retained: ';
        echo str_contains(ids_with_label('user:42'), $new) ? 'the new ID has the label' : ids_with_label('user:42'), "\n";
        if ($delete) {
            $id .= '0';
            start_session($id);
            coatcheck_session_label('user:42');
            $_SESSION['n'] = 3;
        }
        session_write_close();
    }
}

start_session($id);
session_destroy();
start_session('guest0');
$_SESSION['n'] = 1;
session_write_close();
echo 'a new session after a logout: ', str_contains(ids_with_label('user:42'), 'guest0') ? 'labeled' : 'no label', "\n";

start_session('tablet');
echo 'ended: ', coatcheck_session_end_others('user:42'), "\n";
echo 'remaining: ', ids_with_label('user:42'), "\n";
coatcheck_session_label('');
session_write_close();
echo 'without a label: ', ids_with_label('user:42'), "\n";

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
labeled later: phone0 tablet
native, old ID deleted: the new ID has the label
SessionHandler, old ID deleted: the new ID has the label
native, old ID retained: the new ID has the label
SessionHandler, old ID retained: the new ID has the label
a new session after a logout: no label
ended: 4
remaining: tablet
without a label: none
coatcheck_session_label(): Argument #1 ($label) must be at most 255 bytes long
