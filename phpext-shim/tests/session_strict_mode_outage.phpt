--TEST--
Strict mode does not replace the session ID during an outage
--FILE--
<?php
require __DIR__ . '/support.inc';
use_coatcheck_sessions();
ini_set('coatcheck.socket', temp_dir() . '/none.sock');

class Wrapped extends SessionHandler implements SessionUpdateTimestampHandlerInterface
{
    public function validateId($id): bool
    {
        return true;
    }

    public function updateTimestamp($id, $data): bool
    {
        return parent::write($id, $data);
    }

    public function read($id): string|false
    {
        echo "read $id\n";
        return @parent::read($id);
    }
}
ini_set('session.use_strict_mode', '1');
session_set_save_handler(new Wrapped(), false);
var_dump(@start_session('wrapped'));

// The native handler identifies the session in its warning.
session_set_save_handler(new SessionHandler(), false);
ini_set('session.save_handler', 'coatcheck');
var_dump(start_session('native'));
?>
--EXPECTF--
read wrapped
bool(false)

Warning: session_start(): coatcheck at %s: failed to read session %x: no such socket; %s in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
