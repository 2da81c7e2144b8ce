<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

/**
 * Gives a session store the handler of the current tenant. The store itself cannot be replaced, because
 * guards, redirectors and Octane hold on to it.
 *
 * @internal
 */
final class HandlerSelector
{
    /** @param \Closure(): (CoatcheckSessionHandler|DualWriteSessionHandler) $createHandler */
    public function __construct(private CoatcheckSessionHandler|DualWriteSessionHandler $handler, private readonly \Closure $createHandler)
    {
    }

    public function select(): \SessionHandlerInterface
    {
        return $this->handler->servesCurrentTenant() ? $this->handler : $this->handler = ($this->createHandler)();
    }
}
