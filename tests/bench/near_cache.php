<?php

/**
 * Measures reads of cached keys, and writes of keys that are or are not cached.
 *
 *     php near_cache.php SECONDS OPERATION BYTES API SOCKET
 *
 * OPERATION is get, mget (100 keys), set-cached or set-uncached. API is APCu, phpredis or
 * coatcheck, where "coatcheck-off" expects no hits. Prints JSON with the latencies and the number of
 * unexpected results.
 */

declare(strict_types=1);

const KEYS = 100;
const WARM_UP_TIMEOUT_NS = 30_000_000_000;

[, $seconds, $operation, $bytes, $api, $socket] = $argv;
if ($api === 'APCu') {
    [$get, $mget, $set] = [apcu_fetch(...), apcu_fetch(...), apcu_store(...)];
} elseif ($api === 'phpredis') {
    $redis = new Redis();
    $redis->connect($socket);
    [$get, $mget, $set] = [$redis->get(...), $redis->mget(...), $redis->set(...)];
} else {
    ini_set('coatcheck.socket', $socket);
    [$get, $mget, $set] = [coatcheck_kv_get(...), coatcheck_kv_mget(...), ephpm_kv_set(...)];
}

// Serialized rows compress about as well as real cache entries.
$rows = array_map(fn (int $id) => ['id' => $id, 'title' => md5("$id")], range(0, intdiv((int) $bytes, 50)));
$value = substr(serialize($rows), 0, (int) $bytes);
$keys = array_map(fn (int $i) => "bench:$operation:$bytes:$i", range(1, KEYS));
foreach ($keys as $key) {
    $set($key, $value);
}

// In a cluster, a key is not cached during the second after a write.
$deadline = hrtime(true) + WARM_UP_TIMEOUT_NS;
while ($api === 'coatcheck' && $operation !== 'set-uncached' && coatcheck_near_cache_hits() < KEYS) {
    if (hrtime(true) > $deadline) {
        throw new RuntimeException('the keys are not cached');
    }
    $mget($keys);
    usleep(20_000);
}

$latencies = [];
$mismatches = 0;
$deadline = hrtime(true) + (int) ((float) $seconds * 1e9);
do {
    if ($operation === 'get') { // a single hit is too fast to be timed
        $start = hrtime(true);
        foreach ($keys as $key) {
            $result = $get($key);
        }
        $latencies[] = intdiv(hrtime(true) - $start, KEYS);
        $mismatches += (int) ($result !== $value);
    } elseif ($operation === 'mget') {
        $start = hrtime(true);
        $results = $mget($keys);
        $latencies[] = hrtime(true) - $start;
        $mismatches += (int) (array_values($results) !== array_fill(0, KEYS, $value));
    } else {
        foreach ($keys as $key) {
            $start = hrtime(true);
            $stored = $set($key, $value);
            $latencies[] = hrtime(true) - $start;
            $mismatches += (int) !$stored;
        }
    }
} while (hrtime(true) < $deadline && $operation !== 'set-cached' && count($latencies) < 200_000);

echo json_encode(['latencies_ns' => $latencies, 'mismatches' => $mismatches], JSON_THROW_ON_ERROR);
