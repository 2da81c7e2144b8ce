<?php

// Selects its own session directory, but only for the files handler.

declare(strict_types=1);

if (ini_get('session.save_handler') === 'files') {
    session_save_path(dirname(__DIR__) . '/var/sessions');
}
require __DIR__ . '/count.php';
