<?php

declare(strict_types=1);

namespace App;

use Coatcheck\Symfony\CoatcheckBundle;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Bundle\TwigBundle\TwigBundle;
use Symfony\Bundle\WebProfilerBundle\WebProfilerBundle;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Routing\Loader\Configurator\RoutingConfigurator;

/**
 * An application with the web profiler, and a route that holds the session without changing it.
 */
final class ProfilerKernel extends Kernel
{
    use MicroKernelTrait;

    public function registerBundles(): iterable
    {
        require_once 'Symfony/Bundle/TwigBundle/autoload.php';
        require_once 'Symfony/Bundle/WebProfilerBundle/autoload.php';
        return [new FrameworkBundle(), new TwigBundle(), new WebProfilerBundle(), new CoatcheckBundle()];
    }

    public function getProjectDir(): string
    {
        return __DIR__;
    }

    /** Holds the session until the file ?until exists. */
    public function export(Request $request): Response
    {
        $request->getSession()->get('count');
        while (!file_exists($request->query->get('until'))) {
            usleep(1000);
        }
        return new Response('exported');
    }

    public function count(Request $request): Response
    {
        $request->getSession()->set('count', $count = $request->getSession()->get('count', 0) + 1);
        return new Response((string) $count);
    }

    private function configureContainer(ContainerConfigurator $container): void
    {
        $container->extension('framework', [
            'secret' => 'test-secret',
            'http_method_override' => false,
            'router' => ['utf8' => true],
            'profiler' => ['enabled' => true],
            'session' => ['handler_id' => 'coatcheck.session_handler', 'storage_factory_id' => 'session.storage.factory.native'],
        ]);
        $container->extension('coatcheck', ['dsn' => 'coatcheck://%env(COATCHECK_SOCKET)%', 'session' => ['prefix' => 'shop']]);
    }

    private function configureRoutes(RoutingConfigurator $routes): void
    {
        $format = self::VERSION_ID >= 70300 ? 'php' : 'xml';
        $routes->import("@WebProfilerBundle/Resources/config/routing/profiler.$format")->prefix('/_profiler');
        $routes->import("@WebProfilerBundle/Resources/config/routing/wdt.$format")->prefix('/_wdt');
        $routes->add('app_export', '/export')->controller(['kernel', 'export']);
        $routes->add('app_count', '/count')->controller(['kernel', 'count']);
    }
}
