<?php

// Prepended to every request of a pool that uses the Composer handler.

declare(strict_types=1);

require __DIR__ . '/../../packages/bootstrap.php';

$handler = Coatcheck\Session\register([
    'socket' => get_cfg_var('coatcheck.socket'),
    'prefix' => (string) get_cfg_var('coatcheck.prefix'),
    'lock_wait' => get_cfg_var('coatcheck.lock_wait') === false ? 30 : get_cfg_var('coatcheck.lock_wait'),
]);
