<?php

/** Calls one method of UserSessions, within the cookie's session if there is a cookie. */

declare(strict_types=1);

require __DIR__ . '/support.php';

if (isset($_COOKIE['PHPSESSID'])) {
    session_start();
    $_SESSION['u'] ??= $_GET['user'];
}
if (isset($_GET['close'])) {
    session_write_close();
}
if (isset($_GET['files'])) {
    ini_set('session.save_handler', 'files');
}
try {
    $label = array_shift($_GET['arguments']);
    $sessions = isset($handler) ? $handler->userSessions($label) : Coatcheck\Client\UserSessions::fromExtension($label);
    $result = $sessions->{$_GET['method']}(...$_GET['arguments']);
} catch (Coatcheck\Exception) {
    $result = Coatcheck\Exception::class;
} catch (Error $error) {
    $result = $error::class;
}
echo json_encode($result);
