<?php

declare(strict_types=1);

// phpcs:disable PSR1.Files.SideEffects

const DAYSECS = 86400;

$CFG = (object) ['dataroot' => __DIR__, 'sessiontimeout' => '28800', 'siteguest' => '1'];
require __DIR__ . '/config.php';
// As in Moodle, the parent class is not available to config.php.
require __DIR__ . '/file.php';
ini_set('arg_separator.output', '&amp;');

return new ($CFG->session_handler_class ?? core\session\file::class)();
