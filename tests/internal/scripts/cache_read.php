<?php

// Polls the comma-separated ?keys of ?bucket for ?ms, alternating between get and mget. Reports the
// first and last of each run of equal results, with CLOCK_MONOTONIC timestamps. Reads from shared
// memory and from the socket form separate runs.

declare(strict_types=1);

$keys = explode(',', $_GET['keys']);
$bucket = $_GET['bucket'];
$deadline = hrtime(true) + (int) $_GET['ms'] * 1_000_000;
$reads = [];
$first = [];
$last = [];
$hits = 0;
for ($round = 0; hrtime(true) < $deadline; $round++) {
    foreach (array_chunk($keys, 1 + $round % 2) as $chunk) {
        $hitsBefore = coatcheck_near_cache_hits();
        $call = hrtime(true);
        try {
            $values = count($chunk) === 1
                ? [$chunk[0] => coatcheck_kv_get($chunk[0], $bucket)]
                : coatcheck_kv_mget($chunk, $bucket);
        } catch (Coatcheck\Exception) {
            continue; // a failed read constrains nothing
        }
        $return = hrtime(true);
        $hit = coatcheck_near_cache_hits() > $hitsBefore;
        foreach ($values as $key => $value) {
            $hits += (int) $hit;
            $read = ['key' => $key, 'value' => $value, 'hit' => $hit, 'call' => $call, 'return' => $return];
            if (isset($first[$key]) && $first[$key]['value'] === $value && $first[$key]['hit'] === $hit) {
                $last[$key] = $read;
                continue;
            }
            if (isset($last[$key])) {
                $reads[] = $last[$key];
                unset($last[$key]);
            }
            $reads[] = $first[$key] = $read;
        }
    }
    usleep(1000);
}
respond(['operations' => [...$reads, ...array_values($last)], 'hits' => $hits]);
