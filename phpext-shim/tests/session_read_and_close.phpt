--TEST--
read_and_close waits with session_locking=On, but not with writers or merge
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('read');
$_SESSION['n'] = 1;
session_write_close();
$holder = new Worker('start_session("read"); send_line("held"); pause();');
$holder->readLine();

class Wrapped extends SessionHandler
{
    public function read(string $id): string|false
    {
        return parent::read($id);
    }
}
ini_set('coatcheck.lock_wait', '0');
ini_set('coatcheck.lock_failure', 'fail');
foreach (['On', 'writers', 'merge'] as $locking) {
    ini_set('coatcheck.session_locking', $locking);
    foreach ([true, false] as $is_reader) {
        $_SESSION = [];
        $is_started = @start_session('read', ['read_and_close' => $is_reader]);
        echo "$locking ", $is_reader ? 'reader: ' : 'writer: ', $is_started ? $_SESSION['n'] : 'busy', "\n";
        session_abort();
    }
}
ini_set('coatcheck.session_locking', 'On');
ini_set('coatcheck.lock_failure', 'unlocked');
ini_set('error_log', $error_log = temp_dir() . '/error.log');
var_dump(start_session('read', ['read_and_close' => true]), str_contains(file_get_contents($error_log), 'timed out'));

// PHP converts the option to an integer, so this session stays open and needs its lock. PHP 8.5
// rejects fractions.
start_session('other', ['read_and_close' => PHP_VERSION_ID < 80500 ? '0.5' : '0']);
var_dump(coatcheck_session_info()['locked']);
session_abort();

ini_set('coatcheck.session_locking', 'writers');
session_set_save_handler(new Wrapped());
var_dump(start_session('read', ['read_and_close' => true]), $_SESSION['n']);
?>
--EXPECT--
On reader: busy
On writer: busy
writers reader: 1
writers writer: busy
merge reader: 1
merge writer: 1
bool(true)
bool(true)
bool(true)
bool(true)
int(1)
