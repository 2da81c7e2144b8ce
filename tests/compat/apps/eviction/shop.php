<?php

/**
 * Applies an action to a range of a shop's cache entries, and prints the number of hits.
 *
 *     php shop.php DRIVER coatcheck|redis SOCKET KEY-FORMAT PRODUCT-BYTES PAGE-BYTES ACTION FIRST COUNT
 */

declare(strict_types=1);

require __DIR__ . '/drivers.php';

const PAGES_PER_WRITE = 20;

[, $driver, $backend, $socket, $keyFormat, $productBytes, $pageBytes, $action, $first, $count] = $argv;
$cache = "open$driver"($backend === 'redis', $socket);
$entryBytes = (int) ($action === 'crawl' ? $pageBytes : $productBytes);
$ids = range((int) $first, $first + $count - 1);

$isCached = static fn (int $id): bool => is_string($cache['get']("product_$id", sprintf($keyFormat, $id)));
$store = static function (string $owner, string ...$keys) use ($cache, $entryBytes): void {
    if (!$cache['set']($owner, array_fill_keys($keys, random_bytes($entryBytes)))) {
        throw new RuntimeException("Failed to store the entries of $owner");
    }
};

$hits = 0;
switch ($action) {
    case 'browse':
        foreach ($ids as $id) {
            if ($isCached($id)) {
                $hits++;
            } else {
                $store("product_$id", sprintf($keyFormat, $id));
            }
        }
        break;
    case 'crawl': // nobody reads these pages
        foreach (array_chunk($ids, PAGES_PER_WRITE) as $batch) {
            $store('pages', ...array_map(static fn (int $id) => "page_$id", $batch));
        }
        break;
    case 'invalidate':
        foreach ($ids as $id) {
            $store("product_$id", sprintf($keyFormat, $id));
            $cache['invalidate']("product_$id");
            if ($id % 2 === 0) { // brings the group or tag back
                $store("product_$id", "reviews_$id");
            }
        }
        break;
    case 'count':
        $hits = count(array_filter($ids, $isCached));
        break;
    default:
        throw new InvalidArgumentException("Unknown action $action");
}
echo $hits;
