<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\InvalidArgumentException;
use Illuminate\Session\SessionManager;
use Illuminate\Support\Facades\Facade;

/**
 * Adds dual writes to the default driver, whether it is Laravel's or a custom one. The driver keeps
 * its name, because applications end a user's other sessions only if that is "database".
 *
 * @internal
 *
 * @final only by convention, so that applications can mock it through Laravel's facade
 */
class DualWriteSessionManager extends SessionManager
{
    /** Applications select these for tests and bots, so that nothing is stored. */
    private const NON_PERSISTENT_DRIVERS = ['array', 'null'];

    /** @throws InvalidArgumentException if the application has its own manager */
    public static function replaceDefault(SessionManager $default): self
    {
        if ($default::class !== SessionManager::class) {
            throw new InvalidArgumentException('cannot migrate the sessions of ' . $default::class . ' with dual writes, '
                . "which require Laravel's own session manager; remove COATCHECK_MIGRATION_STAGE, and use coatcheck import");
        }
        $manager = new self($default->container);
        $manager->customCreators = $default->customCreators;
        Facade::clearResolvedInstance('session');
        return $manager;
    }

    /** @throws InvalidArgumentException if the stage is unknown, or the driver cannot be wrapped */
    protected function createDriver($driver)
    {
        $stage = Stage::parse($this->config->get('coatcheck.migration.stage'));
        $store = parent::createDriver($driver);
        if ($driver !== $this->getDefaultDriver() || in_array($driver, self::NON_PERSISTENT_DRIVERS, true)) {
            return $store;
        }
        $coatcheck = parent::createDriver('coatcheck')->getHandler();
        return $this->buildSession(new DualWriteSessionHandler($stage, $store->getHandler(), $coatcheck));
    }
}
