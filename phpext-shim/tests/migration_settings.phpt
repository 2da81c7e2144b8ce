--TEST--
An invalid stage or handler fails session_start(), and the warning names the valid ones
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();
$code = '
    set_error_handler(fn ($level, $message) => str_contains($message, "coatcheck.") ? print("$message\n") : true);
    try {
        echo coatcheck_session_settings()["prefix"] === session_save_path() ? "the directory\n" : "another namespace\n";
    } catch (ValueError) {
        echo "ValueError\n";
    }
    echo json_encode(start_session("abc")), "\n";';
foreach (['shadow', 'dual', ''] as $stage) {
    echo (new Worker($code, $site->ini($stage)))->wait();
}
foreach (['', 'redis', 'user', 'coatcheck', 'coatcheck_migration'] as $handler) {
    echo (new Worker($code, ['coatcheck.migration_handler' => $handler] + $site->ini('trial')))->wait();
}
?>
--EXPECTF--
the directory
true
ValueError
session_start(): coatcheck.migration_stage = "dual" is invalid; expected trial, shadow or live
false
ValueError
session_start(): coatcheck.migration_stage = "" is invalid; expected trial, shadow or live
false
ValueError
session_start(): coatcheck.migration_handler = "" is invalid; %s: files, redis, rediscluster or memcached
false
ValueError
session_start(): coatcheck.migration_handler = "redis" is invalid; %s, whose extension must be loaded: %s
false
ValueError
session_start(): coatcheck.migration_handler = "user" is invalid; %s
false
ValueError
session_start(): coatcheck.migration_handler = "coatcheck" is invalid; %s
false
ValueError
session_start(): coatcheck.migration_handler = "coatcheck_migration" is invalid; %s
false
