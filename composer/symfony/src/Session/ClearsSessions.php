<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Symfony\Component\HttpFoundation\Session\Storage\Handler\ClearableSessionHandlerInterface;

// ClearableSessionHandlerInterface was added in Symfony 8.2. Declare an equivalent for older versions.
if (interface_exists(ClearableSessionHandlerInterface::class)) {
    class_alias(ClearableSessionHandlerInterface::class, ClearsSessions::class);
} else {
    /** @internal */
    interface ClearsSessions
    {
        /**
         * Ends all sessions of the application.
         *
         * @throws \Exception if the store fails
         */
        public function clear(): void;
    }
}
