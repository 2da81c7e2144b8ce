<?php

declare(strict_types=1);

foreach (['Cache', 'Console', 'Lock', 'Semaphore', 'Yaml'] as $component) {
    require_once "Symfony/Component/$component/autoload.php";
}
require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
// Debian's autoloaders for Symfony 6.4 and later omit this file.
if (stream_resolve_include_path('Symfony/Component/Cache/Traits/ValueWrapper.php') !== false) {
    require_once 'Symfony/Component/Cache/Traits/ValueWrapper.php';
}
