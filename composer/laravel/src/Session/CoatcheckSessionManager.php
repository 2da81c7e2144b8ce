<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Session\Tracking\TrackedEncryptedStore;
use Coatcheck\Laravel\Session\Tracking\TrackedStore;
use Coatcheck\Laravel\Tenancy\Mode;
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

    private Tenancy $tenancy;

    /** @throws InvalidArgumentException if the application has its own manager during a migration */
    public static function replaceDefault(object $default, Tenancy $tenancy, bool $isMigrating): object
    {
        if ($default::class !== SessionManager::class) {
            return $isMigrating
                ? throw new InvalidArgumentException('cannot migrate the sessions of ' . $default::class . ' with dual writes, '
                    . "which require Laravel's own session manager; remove COATCHECK_MIGRATION_STAGE, and use coatcheck import")
                : $default;
        }
        $manager = new self($default->container);
        $manager->tenancy = $tenancy;
        $manager->customCreators = $default->customCreators;
        $manager->drivers = $isMigrating ? [] : $default->drivers; // a guard may already use one
        Facade::clearResolvedInstance('session');
        return $manager;
    }

    /** @throws InvalidArgumentException if a setting is invalid, or the driver cannot be wrapped */
    protected function createDriver($driver)
    {
        $stage = Stage::parseOptional($this->config->all()['coatcheck']['migration']['stage'] ?? null);
        $store = parent::createDriver($driver);
        if ($stage !== null && $driver === $this->getDefaultDriver() && !in_array($driver, self::NON_PERSISTENT_DRIVERS, true)) {
            $old = $store->getHandler();
            $createHandler = fn () => new DualWriteSessionHandler($stage, $old, parent::createDriver('coatcheck')->getHandler());
            return $this->buildTrackedStore($store, $createHandler(), $createHandler);
        }
        return $store instanceof Store && $store->getHandler() instanceof CoatcheckSessionHandler
            ? $this->buildTrackedStore($store, $store->getHandler(), fn () => parent::createDriver($driver)->getHandler())
            : $store;
    }

    /** @param \Closure(): \SessionHandlerInterface $createHandler creates that of another tenant */
    private function buildTrackedStore(Store $model, \SessionHandlerInterface $handler, \Closure $createHandler): Store
    {
        $serialization = $this->config->all()['session']['serialization'] ?? 'php';
        /** @psalm-suppress TooManyArguments Laravel 8 ignores the serialization */
        $store = $model instanceof EncryptedStore
            ? new TrackedEncryptedStore($model->getName(), $handler, $model->getEncrypter(), $model->getId(), $serialization)
            : new TrackedStore($model->getName(), $handler, $model->getId(), $serialization);
        return $store->initialize($this->tenancy->mode() === Mode::Separate ? new HandlerSelector($this->tenancy, $handler, $createHandler) : null);
    }
}
