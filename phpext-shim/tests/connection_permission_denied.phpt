--TEST--
session_start() reports an inaccessible socket, then recovers
--EXTENSIONS--
posix
--FILE--
<?php
require __DIR__ . '/support.inc';
use_coatcheck_sessions();
$socket = (new Daemon())->socket;
chmod($socket, 0600);
if (posix_geteuid() === 0) {
    posix_seteuid(65534);
} else {
    chmod($socket, 0);
}
var_dump(start_session('forbidden'));
if (posix_getuid() === 0) {
    posix_seteuid(0);
}
chmod($socket, 0600);
var_dump(start_session('allowed'), session_write_close());
?>
--EXPECTF--

Warning: session_start(): coatcheck at %s: failed to read session %x: permission denied; either user %d has no access to the socket or its directory, or SELinux denies the connection; check the socket's group and the audit log in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
bool(true)
bool(true)
