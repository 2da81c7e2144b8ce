<?php

declare(strict_types=1);

require __DIR__ . '/support.php';

$label = isset($handler) ? $handler->label(...) : coatcheck_session_label(...);
var_dump($label('user:42'));
session_start();
$_SESSION['n'] = 1;
var_dump($label('user:42'));
session_regenerate_id($_GET['delete'] === '1');
$_SESSION['n'] = 2;
$new = session_id();
session_write_close();
session_id('another');
session_start();
$_SESSION['n'] = 3;
session_write_close();
print_and_flush('new ' . $new);
