<?php

declare(strict_types=1);

// Replays the calls that Moodle 4.5 makes to its handler during a request.
$handler = require __DIR__ . '/setup.php';
$start = static function (bool $isWritable) use ($handler): void {
    $handler->init();
    $handler->set_requires_write_lock($isWritable);
    ini_set('session.use_strict_mode', '0');
    ini_set('session.gc_maxlifetime', '345600');
    if (!$handler->start()) {
        throw new RuntimeException('The session did not start');
    }
    $GLOBALS['USER'] = $_SESSION['USER'] ?? (object) ['id' => 0, 'views' => 0];
    $_SESSION['USER'] = &$GLOBALS['USER'];
};

$start(!isset($_GET['readonly']));
if (isset($_GET['upgrade'])) { // an AJAX function that needs the lock after all
    session_abort();
    $start(true);
}
if (isset($_GET['user'])) { // a login, or a logout with 0
    $previous = session_id();
    session_regenerate_id(true);
    $handler->destroy($previous);
    $USER->id = $_GET['user'];
}
$USER->views++;
if (isset($_GET['hold'])) {
    $gate = __DIR__ . '/gate';
    symlink((string) getmypid(), "$gate/pid");
    while (!file_exists("$gate/open")) {
        usleep(1000);
    }
}
if (isset($_GET['bypass'])) { // a plugin that closes the session itself
    @session_write_close();
}
$handler->write_close();
echo json_encode(['id' => session_id(), 'user' => (int) $USER->id, 'views' => $USER->views]);
