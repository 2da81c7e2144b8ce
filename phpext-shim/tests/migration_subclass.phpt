--TEST--
A subclass of SessionHandler uses both stores, through every session function
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();
$code = '
    session_set_save_handler(new class extends SessionHandler {
        public function read(string $id): string
        {
            return strrev(parent::read($id));
        }

        public function write(string $id, string $data): bool
        {
            return parent::write($id, strrev($data));
        }
    });
    start_session("old");
    $_SESSION["n"] = 1;
    session_write_close();
    session_start();
    $_SESSION["n"] = 7;
    session_reset();
    session_gc();
    session_create_id();
    session_regenerate_id(true);
    $_SESSION["n"]++;
    echo session_id();';
foreach (['shadow', 'live'] as $stage) {
    $id = (new Worker($code, $site->ini($stage)))->wait();
    echo $site->describe('old'), ' ', $site->describe($id), "\n", drain_log();
}
?>
--EXPECT--
[null,null] [";2:i|n",";2:i|n"]
[null,null] [";2:i|n",";2:i|n"]
