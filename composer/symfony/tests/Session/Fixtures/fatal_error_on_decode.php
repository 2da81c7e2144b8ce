<?php

/**
 * Triggers a fatal error during session decoding by autoloading an invalid class.
 */

declare(strict_types=1);

use Coatcheck\Client\Client;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\NativeSessionStorage;

require __DIR__ . '/../../autoload.php';

spl_autoload_register(static fn (string $class) => $class === 'Broken' && eval("class $class { abstract function none(); }"));
$handler = new CoatcheckSessionHandler(Client::connect((string) getenv('SOCKET'), ['transport' => 'stream']), ['prefix' => '']);
(new NativeSessionStorage([], $handler))->start();
echo 'not reached';
