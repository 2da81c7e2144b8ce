<?php

// Reads the values with the keys 0 to ?values - 1, one at a time. Then it replaces ?key with ?value,
// if given.

declare(strict_types=1);

$hitsBefore = coatcheck_near_cache_hits();
for ($key = 0; $key < (int) $_GET['values']; $key++) {
    if (coatcheck_kv_get((string) $key) === null) {
        throw new RuntimeException("Value $key is missing");
    }
}
if (isset($_GET['key'])) {
    coatcheck_call('kv.set', ['key' => $_GET['key'], 'value' => $_GET['value']]);
}
respond(['hits' => coatcheck_near_cache_hits() - $hitsBefore]);
