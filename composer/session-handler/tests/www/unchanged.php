<?php

declare(strict_types=1);

require __DIR__ . '/support.php';

session_start();
print_and_flush('held');
await_barrier();
