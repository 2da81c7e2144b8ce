<?php

// A shop with a login form and a cart. Performs ?action, and responds with the session's ID and
// state. It works with any session handler, except for the action "services".

declare(strict_types=1);

$action = $_GET['action'];
if ($action === 'services') {
    $lock = ['name' => 'checkout', 'token' => bin2hex(random_bytes(16))];
    coatcheck_call('lock.acquire', $lock + ['lease_ms' => 30_000]);
    $page = random_bytes(500);
    coatcheck_call('kv.set', ['key' => 'page', 'value' => $page, 'evictable' => true]);
    $isCached = coatcheck_call('kv.get', ['key' => 'page']) === $page;
    $order = coatcheck_call('kv.incr_by', ['key' => 'orders']);
    coatcheck_call('lock.release', $lock);
    respond(['cached' => $isCached, 'order' => $order]);
    return;
}

session_start(['read_and_close' => $action === 'view']);
switch ($action) {
    case 'form':
        $_SESSION['csrf'] = bin2hex(random_bytes(16));
        break;
    case 'login':
        if (isset($_SESSION['csrf'])) {
            session_regenerate_id(true);
            $_SESSION = ['user' => $_GET['user']];
        }
        break;
    case 'add':
        $_SESSION['cart'][] = 'item';
        break;
    case 'browse':
        for ($i = 0; $i < (int) ($_GET['regenerations'] ?? 0); $i++) {
            session_regenerate_id(isset($_GET['delete']));
        }
        if (isset($_GET['bytes'])) {
            $_SESSION['history'][] = random_bytes((int) $_GET['bytes']);
        }
        break;
}
session_write_close();
respond([
    'id' => session_id(),
    'form' => isset($_SESSION['csrf']),
    'user' => $_SESSION['user'] ?? '',
    'items' => count($_SESSION['cart'] ?? []),
]);
