<?php

/**
 * Replaces vendor/autoload.php. Loads the coatcheck packages from this checkout, and Symfony from
 * COATCHECK_TEST_AUTOLOAD or the Debian packages.
 */

declare(strict_types=1);

require dirname(__DIR__, 2) . '/packages/bootstrap.php';
require dirname(__DIR__, 2) . '/apps/shared/Account.php';
require __DIR__ . '/SymfonyAccount.php';
$autoloader = getenv('COATCHECK_TEST_AUTOLOAD');
if ($autoloader) {
    require_once $autoloader;
} else {
    foreach (['Cache', 'Console', 'Lock', 'Semaphore', 'HttpFoundation', 'HttpKernel', 'DependencyInjection'] as $component) {
        require_once "Symfony/Component/$component/autoload.php";
    }
    require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
    // Debian's autoloaders for Symfony 6.4 and later omit these files.
    foreach (['Composer/InstalledVersions.php', 'Symfony/Component/Cache/Traits/ValueWrapper.php'] as $file) {
        if (stream_resolve_include_path($file) !== false) {
            require_once $file;
        }
    }
}
