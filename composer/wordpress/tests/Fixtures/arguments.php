<?php

/**
 * Calls the functions and methods of the core cache, replacing one argument at a time with a value
 * of each type. Returns the result and the effect of each call that throws no error.
 */

declare(strict_types=1);

$entry = ['key' => 'a', 'data' => 'new', 'group' => 'g', 'expire' => 0];
$entries = ['data' => ['a' => 'new', 'b' => 'new', ' ' => 'new'], 'group' => 'g', 'expire' => 0];
$counter = ['key' => 'a', 'offset' => 1, 'group' => 'g'];
$operations = [
    'add' => ['key' => 'b'] + $entry, 'set' => $entry, 'replace' => $entry,
    'add_multiple' => $entries, 'set_multiple' => $entries, 'incr' => $counter, 'decr' => $counter,
    'get' => ['key' => 'a', 'group' => 'g', 'force' => false],
    'get_multiple' => ['keys' => ['a', 'b', 'a', null, true, '7'], 'group' => 'g', 'force' => false],
    'delete' => ['key' => 'a', 'group' => 'g'],
    'delete_multiple' => ['keys' => ['a', 'b', null, '7'], 'group' => 'g'],
    'add_global_groups' => ['groups' => 'g'], 'switch_to_blog' => ['blog_id' => 1], 'supports' => ['feature' => ''],
    'get_salted' => ['cache_key' => 'salted', 'group' => 'g', 'salt' => '7'],
    'set_salted' => ['cache_key' => 'a', 'data' => 'new', 'group' => 'g', 'salt' => '7', 'expire' => 0],
    'get_multiple_salted' => ['cache_keys' => ['salted', 'a'], 'group' => 'g', 'salt' => '7'],
    'set_multiple_salted' => ['data' => ['a' => 'new'], 'group' => 'g', 'salt' => '7', 'expire' => 0],
];
$values = [null, false, true, 0, 7, 7.5, '', '0', '7', '7 days', 'text', [], ['7'], new ArrayIterator(['a'])];
$initial = ['a' => 7.0, 7 => '8', 'salted' => ['data' => 1, 'salt' => '7']];

$hasWarned = false;
set_error_handler(static function (int $level) use (&$hasWarned): bool {
    $hasWarned = $hasWarned || $level === E_WARNING;
    return true;
});
$outcomes = [];
foreach ($operations as $name => $defaults) {
    foreach (['function' => "wp_cache_$name", 'method' => [$GLOBALS['wp_object_cache'], $name]] as $kind => $callable) {
        foreach (is_callable($callable) ? array_keys($defaults) : [] as $parameter) {
            foreach ($values as $index => $value) {
                if ($parameter === 'expire' && is_object($value)) { // no number of seconds
                    continue;
                }
                wp_cache_flush();
                wp_cache_set_multiple($initial, 'g');
                $GLOBALS['doing_it_wrong'] = [];
                $hasWarned = false;
                try {
                    $result = $callable(...[$parameter => $value] + $defaults);
                } catch (Error) {
                    continue;
                }
                $notices = array_map(static fn (string $notice) => strtok($notice, ' '), $GLOBALS['doing_it_wrong']);
                $effect = array_map(static fn ($group) => wp_cache_get_multiple(['a', 'b', 0, 7], $group), ['g', '', '7']);
                if (!$hasWarned) {
                    $outcomes["$kind $name, $parameter #$index"] = serialize([$result, $notices, $effect]);
                }
            }
        }
    }
}
return $outcomes;
