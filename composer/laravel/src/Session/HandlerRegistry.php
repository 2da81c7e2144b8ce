<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

/**
 * Tracks the session handlers that are in use. There are several after SessionManager::forgetDrivers(),
 * which multi-tenant applications call, and a forgotten one may still hold a lock.
 *
 * @internal
 */
final class HandlerRegistry
{
    /** @var \WeakMap<CoatcheckSessionHandler, array<mixed>> weak, because a worker serves many tenants */
    private readonly \WeakMap $settingsByHandler;

    public function __construct()
    {
        $this->settingsByHandler = new \WeakMap();
    }

    /**
     * Returns the handler that has these settings, with its locks. Other handlers of the namespace
     * release theirs, so that the request does not wait for itself.
     *
     * @param array<mixed> $settings everything that configures the handler, including its "prefix"
     * @param \Closure(): CoatcheckSessionHandler $createHandler
     */
    public function selectHandler(array $settings, \Closure $createHandler): CoatcheckSessionHandler
    {
        $selected = null;
        foreach ($this->settingsByHandler as $handler => $handlerSettings) {
            if ($handlerSettings === $settings) {
                $selected = $handler;
            } elseif ($handlerSettings['prefix'] === $settings['prefix']) {
                $handler->endRequest();
            }
        }
        $selected ??= $createHandler();
        /** @psalm-suppress InaccessibleProperty this modifies the map, not the readonly property */
        $this->settingsByHandler[$selected] = $settings;
        return $selected;
    }

    public function endRequest(): void
    {
        foreach ($this->settingsByHandler as $handler => $settings) {
            $handler->endRequest();
        }
    }
}
