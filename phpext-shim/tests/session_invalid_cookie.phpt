--TEST--
An empty cookie gets a new ID; a malformed one is rejected with a warning
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$server = new WebServer(
    ['page.php' => '
        ob_start();
        $ok = session_start();
        $output = ob_get_clean();
        $output = str_contains($output, "invalid session ID: expected 1 to") ? " with a warning" : $output;
        echo $ok ? "started " . preg_replace("/[0-9a-z]{32}/", "a new ID", session_id()) : "rejected", $output;'],
    ['session.use_cookies' => '1']
);
foreach (['' => 'empty', 'good-id' => 'good', 'a%2Fb' => 'slash', '..' => 'dots', 'a%00b' => 'NUL', '%25' => 'percent'] as $cookie => $name) {
    echo "$name: ", $server->request('/page.php', "Cookie: PHPSESSID=$cookie\r\n"), "\n";
}
echo 'long: ', $server->request('/page.php', 'Cookie: PHPSESSID=' . str_repeat('a', 5000) . "\r\n"), "\n";
echo 'array: ', $server->request('/page.php', "Cookie: PHPSESSID[]=x\r\n"), "\n";
var_dump($daemon->countLocks());
?>
--EXPECT--
empty: started a new ID
good: started good-id
slash: rejected with a warning
dots: rejected with a warning
NUL: rejected with a warning
percent: rejected with a warning
long: rejected with a warning
array: started a new ID
int(0)
