<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Session\Tracking\TrackedEncryptedStore;
use Coatcheck\Laravel\Session\Tracking\TrackedStore;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Illuminate\Session\EncryptedStore;
use Illuminate\Session\SessionManager;
use Illuminate\Session\Store;
use Illuminate\Support\Facades\Facade;

/**
 * Gives coatcheck's sessions a store that tracks its usage. During a migration, it adds dual writes to the default
 * driver, which keeps its name, because applications end a user's other sessions only if that is "database".
 *
 * @internal
 *
 * @final only by convention, so that applications can mock it through Laravel's facade
 */
class CoatcheckSessionManager extends SessionManager
{
    /** Applications select these for tests and bots, so that nothing is stored. */
    private const NON_PERSISTENT_DRIVERS = ['array', 'null'];

    /** @throws InvalidArgumentException if the application has its own manager during a migration */
    public static function replaceDefault(object $default, bool $isMigrating): object
    {
        if ($default::class !== SessionManager::class) {
            return $isMigrating
                ? throw new InvalidArgumentException('cannot migrate the sessions of ' . $default::class . ' with dual writes, '
                    . "which require Laravel's own session manager; remove COATCHECK_MIGRATION_STAGE, and use coatcheck import")
                : $default;
        }
        $manager = new self($default->container);
        $manager->customCreators = $default->customCreators;
        $manager->drivers = $isMigrating ? [] : $default->drivers; // a guard may already use one
        Facade::clearResolvedInstance('session');
        return $manager;
    }

    /** @throws InvalidArgumentException if a setting is invalid, or the driver cannot be wrapped */
    protected function createDriver($driver)
    {
        $stage = $this->config->all()['coatcheck']['migration']['stage'] ?? null;
        $stage = $stage === null ? null : Stage::parseOptional($stage);
        $store = parent::createDriver($driver);
        if ($stage === null || $driver !== $this->getDefaultDriver() || in_array($driver, self::NON_PERSISTENT_DRIVERS, true)) {
            return $store;
        }
        $old = $store->getHandler();
        $createHandler = fn () => new DualWriteSessionHandler($stage, $old, $this->customCreators['coatcheck']($this->container));
        return $this->buildTrackedStore($createHandler(), $createHandler, $store instanceof EncryptedStore);
    }

    protected function callCustomCreator($driver)
    {
        $createHandler = fn () => $this->customCreators[$driver]($this->container);
        $handler = $createHandler();
        return $handler instanceof CoatcheckSessionHandler
            ? $this->buildTrackedStore($handler, $createHandler, !empty($this->config->all()['session']['encrypt']))
            : $this->buildSession($handler);
    }

    /** @param \Closure(): (CoatcheckSessionHandler|DualWriteSessionHandler) $createHandler creates that of another tenant */
    private function buildTrackedStore(CoatcheckSessionHandler|DualWriteSessionHandler $handler, \Closure $createHandler, bool $isEncrypted): Store
    {
        ['cookie' => $name, 'serialization' => $serialization] = $this->config->all()['session'] + ['cookie' => null, 'serialization' => 'php'];
        /** @psalm-suppress TooManyArguments Laravel 8 ignores the serialization */
        $store = $isEncrypted
            ? new TrackedEncryptedStore($name, $handler, $this->container->make('encrypter'), null, $serialization)
            : new TrackedStore($name, $handler, null, $serialization);
        $selector = static function () use (&$handler, $createHandler): \SessionHandlerInterface {
            return $handler->servesCurrentTenant() ? $handler : $handler = $createHandler();
        };
        return $store->initialize(Tenancy::separates($this->config, 'sessions') ? $selector : null);
    }
}
