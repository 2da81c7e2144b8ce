--TEST--
Upload progress and session.auto_start use both stores
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();
$server = new WebServer(
    ['upload.php' => 'echo json_encode($_SESSION["upload_progress_mine"]["done"]); $_SESSION = ["n" => 1];'],
    $site->ini('live') + [
        'session.auto_start' => '1',
        'session.use_cookies' => '1',
        'session.upload_progress.enabled' => '1',
        'session.upload_progress.cleanup' => '0',
        'session.upload_progress.min_freq' => '0',
    ]
);
echo $server->upload('/upload.php', 'uploads'), "\n";
echo $site->describe('uploads'), "\n", drain_log();
var_dump($site->daemon->countLocks());
?>
--EXPECT--
true
["n|i:1;","n|i:1;"]
int(0)
