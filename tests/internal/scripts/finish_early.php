<?php

// Finishes the response, then continues with the session open.

declare(strict_types=1);

session_start();
increment_counter();
respond(['pid' => getmypid()]);
fastcgi_finish_request();
pause();
$_SESSION['late'] = true;
