<?php

/**
 * Stores entries through Laravel's cache, each under a tag of its own.
 *
 *     php growth.php coatcheck|redis SOCKET FIRST END VALUE-BYTES
 */

declare(strict_types=1);

require __DIR__ . '/../compat/packages/bootstrap.php';
require 'Illuminate/autoload.php';

use Coatcheck\Client\Client;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

[, $backend, $socket, $first, $end, $valueBytes] = $argv;
$connections = ['default' => ['host' => $socket, 'port' => 0]];
$store = match ($backend) {
    'coatcheck' => new CoatcheckStore(Client::connect($socket, ['transport' => 'extension']), 'shop'),
    'redis' => new RedisStore(new RedisManager(null, 'phpredis', $connections), 'shop'),
};
$value = random_bytes((int) $valueBytes);
for ($id = (int) $first; $id < $end; $id++) {
    if (!$store->tags(["product:$id"])->put("details:$id", $value, 86_400)) {
        throw new RuntimeException("Failed to store entry $id");
    }
}
