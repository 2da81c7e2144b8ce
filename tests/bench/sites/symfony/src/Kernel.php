<?php

declare(strict_types=1);

namespace App;

use Coatcheck\Symfony\CoatcheckBundle;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\RedisSessionHandler;
use Symfony\Component\HttpKernel\Kernel as BaseKernel;
use Symfony\Component\Routing\Loader\Configurator\RoutingConfigurator;

/**
 * Keeps sessions and the cache in the store that BENCH_CLIENT and BENCH_ADDRESS name.
 */
final class Kernel extends BaseKernel
{
    use MicroKernelTrait;

    public function registerBundles(): iterable
    {
        yield new FrameworkBundle();
        if (getenv('BENCH_CLIENT') === 'coatcheck') {
            yield new CoatcheckBundle();
        }
    }

    public function getCacheDir(): string
    {
        return getenv('BENCH_STORAGE') . '/cache';
    }

    public function getLogDir(): string
    {
        return getenv('BENCH_STORAGE') . '/log';
    }

    protected function configureContainer(ContainerConfigurator $container): void
    {
        $container->parameters()->set('container.dumper.inline_factories', true);
        $container->services()->set(Page::class)->autowire()->public();
        $container->extension('framework', [
            'secret' => 'bench',
            'router' => ['utf8' => true],
            'session' => ['storage_factory_id' => 'session.storage.factory.native'],
        ]);
        $address = getenv('BENCH_ADDRESS');
        [$sessionHandler, $cache] = match (getenv('BENCH_CLIENT')) {
            'coatcheck' => self::useCoatcheck($container, $address),
            'tuned' => self::useOneConnection($container, $address),
            // Symfony chooses Predis if the extension is not loaded.
            default => ["redis://$address", ['app' => 'cache.adapter.redis', 'default_redis_provider' => "redis://$address"]],
        };
        $container->extension('framework', ['session' => ['handler_id' => $sessionHandler], 'cache' => $cache]);
    }

    protected function configureRoutes(RoutingConfigurator $routes): void
    {
        $routes->add('page', '/')->controller(Page::class);
    }

    /** @return array{string, array<string, string>} the session handler, and the cache's settings */
    private static function useCoatcheck(ContainerConfigurator $container, string $socket): array
    {
        $container->extension('coatcheck', ['dsn' => "coatcheck://$socket", 'session' => ['prefix' => 'bench']]);
        return ['coatcheck.session_handler', ['app' => 'cache.adapter.coatcheck']];
    }

    /** @return array{string, array<string, string>} the session handler, and the cache's settings */
    private static function useOneConnection(ContainerConfigurator $container, string $socket): array
    {
        $services = $container->services();
        $services->set('redis', \Redis::class)->factory([RedisAdapter::class, 'createConnection'])->args(["redis://$socket?persistent=1"]);
        $services->set(RedisSessionHandler::class)->args([new Reference('redis')]);
        return [RedisSessionHandler::class, ['app' => 'cache.adapter.redis', 'default_redis_provider' => 'redis']];
    }
}
