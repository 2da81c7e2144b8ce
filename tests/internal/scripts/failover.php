<?php

// Logs out with ?logout, or adds ?item to the cart. It reports the items that the cart had before.

declare(strict_types=1);

// The session handler of phpredis does not support Sentinel, so each request looks up the primary.
if (ini_get('session.save_handler') === 'redis') {
    $sentinel = new Redis();
    $sentinel->connect('127.0.0.1', 26379);
    [$host, $port] = $sentinel->rawCommand('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'sessions');
    session_save_path("tcp://$host:$port?timeout=1&read_timeout=1");
}

if (!session_start()) {
    throw new RuntimeException('Failed to start the session');
}
$cart = $_SESSION['cart'] ?? [];
if (isset($_GET['item'])) {
    $_SESSION['cart'][] = $_GET['item'];
}
$closed = isset($_GET['logout']) ? session_destroy() : session_write_close();
if (!$closed) {
    throw new RuntimeException('Failed to close the session');
}
respond(['cart' => $cart]);
