--TEST--
Upload progress tracking writes the session and releases its lock
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$server = new WebServer(
    ['upload.php' => '
        session_start();
        echo json_encode([$_FILES["file"]["size"], array_map(fn ($p) => [$p["bytes_processed"] > 0, $p["done"]], $_SESSION)]);'],
    [
        'session.use_cookies' => '1',
        'session.upload_progress.enabled' => '1',
        'session.upload_progress.cleanup' => '0',
        'session.upload_progress.freq' => '1%',
        'session.upload_progress.min_freq' => '0',
    ]
);
echo $server->upload('/upload.php', 'uploads'), "\n";
var_dump($daemon->countLocks(), str_starts_with(read_session($daemon->socket, 'uploads'), 'upload_progress_mine|'));
?>
--EXPECT--
[100000,{"upload_progress_mine":[true,true]}]
int(0)
bool(true)
