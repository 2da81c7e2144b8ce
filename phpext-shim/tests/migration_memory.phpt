--TEST--
A migration keeps no second copy of a session in memory
--SKIPIF--
<?php
if (getenv('VALGRIND_OPTS') !== false) {
    exit('skip memory is not counted under Valgrind');
}
?>
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();
echo (new Worker('start_session("abc"); $_SESSION["large"] = str_repeat("x", 1 << 20);', $site->ini('shadow')))->wait();
$measure = fn (array $ini) => (int) (new Worker('start_session("abc"); echo memory_get_peak_usage();', $ini))->wait();
$alone = $measure(['session.save_handler' => 'files'] + $site->ini(''));
var_dump($alone > 2 << 20);
foreach (['trial', 'shadow', 'live'] as $stage) {
    var_dump(abs($measure($site->ini($stage)) - $alone) < 64 << 10);
}
?>
--EXPECT--
bool(true)
bool(true)
bool(true)
bool(true)
