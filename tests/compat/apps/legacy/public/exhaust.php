<?php

// Fills memory_limit with allocations of many sizes, so that nothing is left for a handler written in PHP.

declare(strict_types=1);

ini_set('memory_limit', '4M');
mt_srand((int) $_GET['seed']);
session_start();
$_SESSION['report'] = 'started';
$rows = new SplQueue();
while (true) {
    $rows[] = ['id' => mt_rand(), 'text' => str_repeat('x', mt_rand(1, 300))];
}
