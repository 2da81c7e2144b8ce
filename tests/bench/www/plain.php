<?php

/** Baseline request that opens no session. */

declare(strict_types=1);

echo 1;
