<?php

declare(strict_types=1);

if (is_file(__DIR__ . '/../vendor/autoload.php')) {
    require_once __DIR__ . '/../vendor/autoload.php';
    return;
}

// Without `composer install`, fall back to the monorepo and Debian's packages.
require __DIR__ . '/../../../tests/compat/packages/bootstrap.php';
if (!function_exists('mb_strpos')) {
    require_once 'Symfony/Polyfill/Mbstring/autoload.php'; // Composer would install it with Laravel
}
require_once getenv('COATCHECK_TEST_AUTOLOAD') ?: 'Illuminate/autoload.php';
