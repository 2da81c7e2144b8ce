--TEST--
A forked child maps its own region rather than inheriting its parent's
--EXTENSIONS--
pcntl
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$get = fn () => coatcheck_kv_get('key');
set_value('key', 'value');
warm_up($get);
pcntl_waitpid(fork_child(function () use ($get) {
    $inherited = count_mapped_regions();
    warm_up($get);
    echo "child: $inherited inherited\n";
}), $status);
echo 'parent: ', json_encode(is_hit($get)), "\n";
?>
--EXPECT--
child: 0 inherited
parent: true
