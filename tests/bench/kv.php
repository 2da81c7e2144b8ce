<?php

/**
 * Measures one key-value operation.
 *
 *     php kv.php SECONDS OPERATION API REDIS-SOCKET MEMCACHED-SOCKET VALUE-BYTES
 *
 * OPERATION is get, get16 (16 gets), set, incr or lock (set-if-absent followed by
 * compare-and-delete). Prints JSON with the latencies and the number of unexpected results.
 */

declare(strict_types=1);

const KEYS = 64;
const BATCH_SIZE = 16;
const WARM_UP = 2 * KEYS;
const DELETE_IF_EQUAL = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/** Returns serialized records, which compress about as well as the entries of a real cache. */
function generateValue(int $bytes): string
{
    for ($value = ''; strlen($value) < $bytes;) {
        $value .= serialize(['id' => random_int(1, 999_999), 'sku' => bin2hex(random_bytes(6)), 'price' => random_int(1, 9999) / 100]);
    }
    return substr($value, 0, $bytes);
}

[, $seconds, $name, $api, $redisSocket, $memcachedSocket, $valueBytes] = $argv;
$redis = new Redis();
$redis->connect($redisSocket);
$sha = $redis->script('load', DELETE_IF_EQUAL);
$memcached = new Memcached();
$memcached->setOptions([Memcached::OPT_BINARY_PROTOCOL => true, Memcached::OPT_COMPRESSION => false]);
$memcached->addServer($memcachedSocket, 0);

// Each operation returns whether it got the expected result.
$operations = match ($api) {
    'coatcheck', 'coatcheck-pipeline' => [
        'set' => fn ($key, $value) => coatcheck_call('kv.set', ['key' => $key, 'value' => $value]),
        'get' => fn ($key, $value) => coatcheck_kv_get($key) === $value,
        'incr' => fn ($key) => coatcheck_call('kv.incr_by', ['key' => $key . 'n']) > 0,
        'lock' => fn ($key, $value) => coatcheck_call('kv.setnx', ['key' => $key . 'l', 'value' => $value, 'ttl_ms' => 30_000])
            && coatcheck_call('kv.del_if_eq', ['key' => $key . 'l', 'value' => $value]),
        'pipeline' => fn ($key) => coatcheck_pipeline(array_fill(0, BATCH_SIZE, ['kv.get', ['key' => $key]])),
    ],
    'phpredis', 'phpredis-pipeline' => [
        'set' => fn ($key, $value) => $redis->set($key, $value),
        'get' => fn ($key, $value) => $redis->get($key) === $value,
        'incr' => fn ($key) => $redis->incr($key . 'n') > 0,
        'lock' => fn ($key, $value) => $redis->set($key . 'l', $value, ['nx', 'ex' => 30])
            && $redis->evalSha($sha, [$key . 'l', $value], 1) === 1,
        'pipeline' => function ($key) use ($redis) {
            $pipeline = $redis->multi(Redis::PIPELINE);
            for ($i = 0; $i < BATCH_SIZE; $i++) {
                $pipeline->get($key);
            }
            return $pipeline->exec();
        },
    ],
    'memcached' => [
        'set' => fn ($key, $value) => $memcached->set($key, $value),
        'get' => fn ($key, $value) => $memcached->get($key) === $value,
        'incr' => fn ($key) => $memcached->increment($key . 'n', 1, 1) > 0,
    ],
    'APCu' => [
        'set' => fn ($key, $value) => apcu_store($key, $value),
        'get' => fn ($key, $value) => apcu_fetch($key) === $value,
        'incr' => fn ($key) => apcu_inc($key . 'n') > 0,
    ],
};
$operations['get16'] = str_ends_with($api, 'pipeline')
    ? fn ($key, $value) => $operations['pipeline']($key) === array_fill(0, BATCH_SIZE, $value)
    : function ($key, $value) use ($operations) {
        for ($i = 0, $ok = true; $i < BATCH_SIZE; $i++) {
            $ok = $operations['get']($key, $value) && $ok;
        }
        return $ok;
    };
$operation = $operations[$name];
$value = generateValue((int) $valueBytes);
for ($i = 0; $i < KEYS; $i++) {
    $operations['set']("bench$i", $value);
}

$latencies = [];
$mismatches = 0;
$deadline = hrtime(true) + (int) ((float) $seconds * 1e9);
for ($i = 0; ($start = hrtime(true)) < $deadline || $i <= WARM_UP; $i++) {
    $ok = $operation('bench' . $i % KEYS, $value);
    if ($i >= WARM_UP && count($latencies) < 200_000) {
        $latencies[] = hrtime(true) - $start;
    }
    $mismatches += $ok ? 0 : 1;
}

echo json_encode(['latencies_ns' => $latencies, 'mismatches' => $mismatches], JSON_THROW_ON_ERROR);
