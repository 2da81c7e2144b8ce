<?php

/**
 * Claims the request's gate ticket as soon as the autoloader runs, so that requests count toward
 * the limit whether or not they open a session. The extension has already done so if it is loaded.
 * Console commands are excluded because they can inherit the variables of a web request.
 */

declare(strict_types=1);

if (isset($_SERVER['COATCHECK_GATE_TICKET']) && PHP_SAPI !== 'cli' && !extension_loaded('coatcheck')) {
    Coatcheck\Client\Gate::claimUntilShutdown();
}
