<?php

declare(strict_types=1);

require_once 'Psr/SimpleCache/autoload.php';
