<?php

// For a pool that runs as root. Increments the session's counter or reads the value ?key, and leaves
// the worker to its next request as ?next_user. With ?later_user, it pauses as that user while the
// session is open. ?packages selects the Composer handler.

declare(strict_types=1);

function become(string $uid): void
{
    if (!posix_seteuid(0) || !posix_seteuid((int) $uid)) {
        throw new RuntimeException("Failed to become user $uid");
    }
}

function visit(): array
{
    if (isset($_GET['packages'])) {
        require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';
        Coatcheck\Session\register();
    }
    if (!ini_get('session.auto_start')) {
        session_start();
    }
    if (session_status() !== PHP_SESSION_ACTIVE) {
        return [];
    }
    if (isset($_GET['later_user'])) {
        become($_GET['later_user']);
        pause();
    }
    $count = increment_counter();
    session_write_close();
    return ['n' => $count];
}

function read_value(string $key): array
{
    $hits = coatcheck_near_cache_hits();
    try {
        $value = coatcheck_call('kv.get', ['key' => $key]);
    } catch (Coatcheck\RefusedException $e) {
        return ['error' => $e->getMessage()];
    }
    return ['value' => $value, 'hits' => coatcheck_near_cache_hits() - $hits];
}

$result = isset($_GET['key']) ? read_value($_GET['key']) : visit();
become($_GET['next_user']);
respond($result);
