--TEST--
Concurrent requests from parent and child receive their own responses
--EXTENSIONS--
pcntl
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
set_value('role-parent', 'parent');
set_value('role-child', 'child');

$countMismatches = function (string $role): int {
    $mismatches = 0;
    for ($i = 0; $i < 200; $i++) {
        $mismatches += coatcheck_kv_get("role-$role") !== $role;
    }
    return $mismatches;
};
$pid = fork_child(function () use ($countMismatches) {
    set_value('mismatches-in-child', (string) $countMismatches('child'));
});
echo $countMismatches('parent'), "\n";
pcntl_waitpid($pid, $status);
echo coatcheck_kv_get('mismatches-in-child'), "\n";
?>
--EXPECT--
0
0
