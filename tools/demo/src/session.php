<?php

/** What every page of the demo does before it touches a session. */

declare(strict_types=1);

namespace Coatcheck\Demo;

/**
 * The races of the page, by the value of coatcheck.session_locking. Each counts in a session of its
 * own. The session of the first race is the visitor's.
 */
const RACES = [
    'on' => ['title' => 'With the session lock', 'cookie' => 'PHPSESSID'],
    'merge' => ['title' => 'Merged, each with a key of its own', 'cookie' => 'coatcheck_demo_merged'],
    'off' => ['title' => 'Without it', 'cookie' => 'coatcheck_demo_unlocked'],
];

/** @return key-of<RACES> what the request asks for, or on */
function lockingFromRequest(): string
{
    $locking = $_REQUEST['locking'] ?? 'on';

    return is_string($locking) && isset(RACES[$locking]) ? $locking : 'on';
}

/**
 * Starts the session that belongs to this kind of locking.
 *
 * @param key-of<RACES> $locking
 * @return bool false when the daemon does not answer; PHP has warned with the reason.
 */
function startSession(string $locking): bool
{
    static $ids = [];
    $name = RACES[$locking]['cookie'];
    $id = $ids[$name] ?? $_COOKIE[$name] ?? '';

    ini_set('coatcheck.session_locking', $locking);
    ini_set('coatcheck.merge_keys', 'hits.*');
    session_name($name);
    // Left alone, PHP would go on with the id of the session before, whatever its name.
    session_id(is_string($id) ? $id : '');
    if (!session_start()) {
        return false;
    }
    $ids[$name] = session_id();

    return true;
}
