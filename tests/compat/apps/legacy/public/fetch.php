<?php

// Fetches ?url with the visitor's cookie while the session is open.

declare(strict_types=1);

session_start();
$context = stream_context_create(['http' => ['header' => 'Cookie: ' . $_SERVER['HTTP_COOKIE']]]);
echo file_get_contents($_GET['url'], context: $context);
