<?php

declare(strict_types=1);

use Outcomes\PlainAccount;

require_once dirname(__DIR__, 3) . '/apps/shared/Account.php';
require_once dirname(__DIR__) . '/PlainAccount.php';

session_save_path(dirname(__DIR__) . '/var/sessions');
if (getenv('SHOP_SESSIONS') === 'composer') {
    require_once dirname(__DIR__, 3) . '/packages/bootstrap.php';
    Coatcheck\Session\register(['socket' => getenv('COATCHECK_SOCKET')]);
}
session_start(['read_and_close' => $_GET['action'] === 'peek']);
echo (new PlainAccount())->handle($_GET + $_POST);

if ($_GET['argument'] === 'then crash') {
    fastcgi_finish_request(); // PHP writes the session only at shutdown
    posix_kill(getmypid(), 9);
}
