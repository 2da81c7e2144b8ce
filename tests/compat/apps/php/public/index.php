<?php

declare(strict_types=1);

use Outcomes\PlainAccount;

require_once dirname(__DIR__, 3) . '/apps/shared/Account.php';
require_once dirname(__DIR__) . '/PlainAccount.php';

if (getenv('SHOP_SESSIONS') !== 'ini') {
    session_save_path(dirname(__DIR__) . '/var/sessions');
}
if (getenv('SHOP_SESSIONS') === 'composer') {
    require_once dirname(__DIR__, 3) . '/packages/bootstrap.php';
    Coatcheck\Session\register(['socket' => getenv('COATCHECK_SOCKET')]);
}
if (getenv('SHOP_BOOTSTRAP')) {
    require getenv('SHOP_BOOTSTRAP');
}
$_SERVER['COATCHECK_ROUTE'] = $_GET['action'];
session_start(['read_and_close' => $_GET['action'] === 'peek']);
if ($_GET['action'] === 'export' && is_file(dirname(__DIR__) . '/var/suggestion.php')) {
    require dirname(__DIR__) . '/var/suggestion.php';
}
echo (new PlainAccount())->handle($_GET + $_POST);

if ($_GET['argument'] === 'then crash') {
    fastcgi_finish_request(); // PHP writes the session only at shutdown
    posix_kill(getmypid(), 9);
}
