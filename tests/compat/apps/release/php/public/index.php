<?php

/**
 * Defines what the guide's examples use, runs them, and prints their results.
 */

declare(strict_types=1);

function make_report(): void
{
    $GLOBALS['report'] = 'report';
}

[$html, $ip, $owner, $user] = ['page', '192.0.2.1', 'worker', 'alice'];
require dirname(__DIR__) . '/examples.php';

$_SESSION['requests'] = ($_SESSION['requests'] ?? 0) + 1;
echo "$report: $html, $hits hits, {$cache->get('user.7')}, {$cache->get('visits')} visits, ";
echo "{$_SESSION['requests']} requests";
