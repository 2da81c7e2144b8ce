--TEST--
A process uses a single connection and liveness descriptor, which are close-on-exec
--SKIPIF--
<?php
if (!is_dir('/proc/self/fdinfo')) {
    exit('skip requires /proc');
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';

/** Returns the fdinfo file of each descriptor, by its target. */
function list_descriptors(): array
{
    $descriptors = [];
    foreach (glob('/proc/self/fd/*') as $link) {
        $target = @readlink($link);
        if ($target !== false) {
            $descriptors[$target] = str_replace('/fd/', '/fdinfo/', $link);
        }
    }
    ksort($descriptors);
    return $descriptors;
}

$daemon = new Daemon(durable: true);
$before = list_descriptors();
for ($i = 0; $i < 10; $i++) {
    coatcheck_call('server.ping');
}
foreach (array_diff_key(list_descriptors(), $before) as $target => $info) {
    preg_match('/^flags:\s+(\d+)/m', file_get_contents($info), $flags);
    echo $target, octdec($flags[1]) & 02000000 ? " is close-on-exec\n" : " is inherited\n";
}
?>
--EXPECTF--
/%s is close-on-exec
socket:[%d] is close-on-exec
