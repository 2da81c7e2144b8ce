--TEST--
An encrypting handler that replaces $_SESSION survives a concurrent write
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
session_set_save_handler(new class extends SessionHandler {
    public function read(string $id): string|false
    {
        return base64_decode(parent::read($id));
    }

    public function write(string $id, string $data): bool
    {
        $_SESSION = $GLOBALS['replacement'];
        return parent::write($id, base64_encode($data));
    }
}, false);
foreach (['null' => null, 'number' => 7, 'text' => 'text'] as $id => $replacement) {
    start_session($id);
    $_SESSION['paid'] = false;
    session_write_close();
    start_session($id);
    $_SESSION['paid'] = true;
    $other = new Worker("session_set_save_handler(new class extends SessionHandler {
        public function read(string \$id): string { return base64_decode(parent::read(\$id)); }
    }); start_session('$id'); \$_SESSION['cart'] = 1;", [
        'session.save_handler' => 'coatcheck', 'session.save_path' => session_save_path(),
        'coatcheck.lock_wait' => '0', 'error_log' => '/dev/null',
    ]);
    echo $other->wait();
    session_write_close();
    echo base64_decode(read_session($daemon->socket, $id)), "\n";
}
?>
--EXPECT--
paid|b:1;
paid|b:1;
paid|b:1;
