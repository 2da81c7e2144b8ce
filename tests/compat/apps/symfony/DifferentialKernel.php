<?php

declare(strict_types=1);

namespace App;

use Coatcheck\Symfony\CoatcheckBundle;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\Cache\LockRegistry;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\HttpFoundation\JsonResponse;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Routing\Loader\Configurator\RoutingConfigurator;
use Symfony\Component\Semaphore\PersistingStoreInterface;
use Symfony\Component\Semaphore\SemaphoreFactory;
use Symfony\Component\Semaphore\Store\StoreFactory;

use function Symfony\Component\DependencyInjection\Loader\Configurator\service;

/**
 * Runs scenarios.php against DIFFERENTIAL_BACKEND, which is coatcheck or redis. Both are configured
 * in the same way, with DSNs.
 */
final class DifferentialKernel extends Kernel
{
    use MicroKernelTrait;

    public function registerBundles(): iterable
    {
        return [new FrameworkBundle(), new CoatcheckBundle()];
    }

    public function getProjectDir(): string
    {
        return __DIR__;
    }

    /** Creates the visitor's session, and lists the number of requests in each scenario. */
    public function start(Request $request): JsonResponse
    {
        $request->getSession()->set('user', 'ann');
        return new JsonResponse(array_map(count(...), require __DIR__ . '/scenarios.php'));
    }

    /** Runs one request of a scenario, and returns what it observed. */
    public function run(Request $request): JsonResponse
    {
        require_once __DIR__ . '/Actor.php';
        $scenario = (require __DIR__ . '/scenarios.php')[$request->query->get('scenario')];
        self::isolateCacheLocks(dirname($request->query->get('events')));
        $actor = new Actor(
            $this->container->get('plain'),
            $this->container->get('tagged'),
            $this->container->get('app.locks'),
            $this->container->get('app.semaphores'),
            $request->getSession(),
            $request->query->get('events'),
        );
        return new JsonResponse($scenario[$request->query->getInt('actor')]($actor));
    }

    /**
     * Symfony locks its own source files while it computes an item, and all sites of a test run share
     * those. A request that has waited for another site's lock skips a forced recomputation.
     */
    private static function isolateCacheLocks(string $directory): void
    {
        $sharedFiles = LockRegistry::setFiles([]);
        $files = array_map(static fn (int $slot) => "$directory/cache-lock-$slot", array_keys($sharedFiles));
        foreach ($files as $file) {
            touch($file);
        }
        LockRegistry::setFiles($files);
    }

    private function configureContainer(ContainerConfigurator $container): void
    {
        $backend = getenv('DIFFERENTIAL_BACKEND');
        $dsn = "$backend://%env(" . strtoupper($backend) . '_SOCKET)%';
        $adapter = "cache.adapter.$backend";
        $container->extension('framework', [
            'secret' => 'test-secret',
            'http_method_override' => false,
            'router' => ['utf8' => true],
            'lock' => $dsn,
            'session' => [
                'handler_id' => $dsn, 'storage_factory_id' => 'session.storage.factory.native',
                'cookie_secure' => 'auto', 'cookie_samesite' => 'lax',
            ],
            'cache' => ['prefix_seed' => 'shop', 'pools' => [
                'plain' => ['adapter' => $adapter, 'provider' => $dsn, 'public' => true],
                'tagged' => ['adapter' => "{$adapter}_tag_aware", 'provider' => $dsn, 'public' => true],
            ]],
        ]);
        $container->extension('coatcheck', ['session' => ['prefix' => 'shop', 'lock_wait' => 2]]);
        $services = $container->services();
        if (self::VERSION_ID >= 60100) {
            $container->extension('framework', ['semaphore' => $dsn]);
        } else { // what framework.semaphore registers in later releases
            $services->set('semaphore.store', PersistingStoreInterface::class)
                ->factory([StoreFactory::class, 'createStore'])->args([$dsn]);
            $services->set('semaphore.factory', SemaphoreFactory::class)->args([service('semaphore.store')]);
        }
        $services->alias('app.locks', 'lock.factory')->public();
        $services->alias('app.semaphores', 'semaphore.factory')->public();
    }

    private function configureRoutes(RoutingConfigurator $routes): void
    {
        $routes->add('start', '/start')->controller(['kernel', 'start']);
        $routes->add('run', '/run')->controller(['kernel', 'run']);
        $routes->add('run_merged', '/run-merged')->controller(['kernel', 'run'])
            ->defaults(['_session_locking' => 'merge']);
    }
}
