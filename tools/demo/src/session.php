<?php

/** Session setup shared by the demo's scripts. */

declare(strict_types=1);

namespace Coatcheck\Demo;

/**
 * Demo scenarios, keyed by the value of coatcheck.session_locking. Each has a separate session; the
 * first uses the visitor's main session.
 */
const SCENARIOS = [
    'on' => ['title' => 'With locking', 'cookie' => 'PHPSESSID'],
    'merge' => ['title' => 'Merging distinct keys', 'cookie' => 'coatcheck_demo_merged'],
    'off' => ['title' => 'Without locking', 'cookie' => 'coatcheck_demo_unlocked'],
];

/** @return key-of<SCENARIOS> the requested locking mode, "on" by default */
function getLockingMode(): string
{
    $locking = $_REQUEST['locking'] ?? 'on';

    return is_string($locking) && isset(SCENARIOS[$locking]) ? $locking : 'on';
}

/**
 * Starts the session of the given scenario.
 *
 * @param key-of<SCENARIOS> $locking
 * @return bool false on failure, in which case PHP has raised a warning
 */
function startSession(string $locking): bool
{
    static $ids = [];
    $name = SCENARIOS[$locking]['cookie'];
    $id = $ids[$name] ?? $_COOKIE[$name] ?? '';

    ini_set('coatcheck.session_locking', $locking);
    ini_set('coatcheck.merge_keys', 'hits.*');
    session_name($name);
    // Otherwise PHP would reuse the previous session's ID despite the new session name.
    session_id(is_string($id) ? $id : '');
    if (!session_start()) {
        return false;
    }
    $ids[$name] = session_id();

    return true;
}
