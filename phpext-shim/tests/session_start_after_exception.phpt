--TEST--
A session can be restarted after SessionHandler::read() throws
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

class ThrowsOnce extends SessionHandler
{
    private bool $thrown = false;

    public function read($id): string|false
    {
        $data = parent::read($id);
        if (!$this->thrown) {
            $this->thrown = true;
            throw new Exception('read failed');
        }
        return $data;
    }
}
session_set_save_handler(new ThrowsOnce(), false);
try {
    start_session('again');
} catch (Exception $e) {
    echo $e->getMessage(), "\n";
}
echo check_no_timeout(fn () => var_dump(start_session('again'))), "\n";
session_write_close();
var_dump($daemon->countLocks());
?>
--EXPECT--
read failed
bool(true)
no timeout
int(0)
