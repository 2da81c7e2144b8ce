<?php

/**
 * A fatal error occurs while PHP decodes the session, because a class cannot be loaded.
 */

declare(strict_types=1);

require __DIR__ . '/support.php';

spl_autoload_register(static fn (string $class) => eval("class $class { abstract function none(); }"));
session_start();
echo 'not reached';
