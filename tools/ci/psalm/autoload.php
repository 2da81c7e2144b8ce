<?php

/** Lets Psalm find the frameworks where Debian installs them. */

declare(strict_types=1);

require_once 'Illuminate/autoload.php';
require_once 'Psr/SimpleCache/autoload.php';
require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
require_once 'Symfony/Bundle/SecurityBundle/autoload.php';
require_once 'Symfony/Component/Lock/autoload.php';
require_once 'Symfony/Component/Semaphore/autoload.php';
