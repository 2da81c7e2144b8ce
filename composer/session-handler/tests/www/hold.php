<?php

declare(strict_types=1);

require __DIR__ . '/support.php';

var_dump(session_start());
$_SESSION['by'] = $_GET['by'] ?? 'holder';
print_and_flush('held');
await_barrier();
var_dump(session_write_close());
