<?php

// Registers six callbacks, as Roundcube does. Only a write extends the lifetime of such a session.

declare(strict_types=1);

session_set_save_handler(
    open: static fn (): bool => true,
    close: static fn (): bool => true,
    read: static fn (): string => 'user|s:5:"alice";',
    write: static function (): bool {
        echo 'extended';
        return true;
    },
    destroy: static fn (): bool => true,
    gc: static fn (): int => 0,
);
session_start();
session_write_close();
