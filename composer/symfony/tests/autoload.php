<?php

/**
 * Loads this package and Debian's Symfony. To use another Symfony, set COATCHECK_TEST_AUTOLOAD to
 * its autoload.php.
 */

declare(strict_types=1);

require __DIR__ . '/../../../tests/packages/bootstrap.php';
require_once 'Psr/SimpleCache/autoload.php';
if (is_string($symfony = getenv('COATCHECK_TEST_AUTOLOAD')) && $symfony !== '') {
    require_once $symfony;
} else {
    $components = ['Cache', 'Lock', 'Semaphore', 'HttpFoundation', 'HttpKernel', 'DependencyInjection', 'Console'];
    foreach ($components as $component) {
        require_once "Symfony/Component/$component/autoload.php";
    }
    require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
    // Symfony 6.4 and later need two files that Composer loads and Debian's autoload.php files do
    // not: the runtime API for the container, and the class for cache items with metadata.
    foreach (['Composer/InstalledVersions.php', 'Symfony/Component/Cache/Traits/ValueWrapper.php'] as $file) {
        if (is_string($path = stream_resolve_include_path($file))) {
            require_once $path;
        }
    }
}
require_once 'Cache/IntegrationTests/autoload.php';
