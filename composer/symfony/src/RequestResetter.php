<?php

declare(strict_types=1);

namespace Coatcheck\Symfony;

use Coatcheck\Client\Client;

/**
 * Releases leftover locks between the requests or messages of a long-running worker (kernel.reset).
 *
 * @internal
 */
final class RequestResetter
{
    public function reset(): void
    {
        Client::endRequest();
    }
}
