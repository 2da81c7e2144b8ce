<?php

declare(strict_types=1);

namespace Coatcheck\Symfony;

use Coatcheck\Client\RequestContext;
use Coatcheck\Symfony\DependencyInjection\FrameworkPass;
use Coatcheck\Symfony\DependencyInjection\InMemoryPass;
use Coatcheck\Symfony\DependencyInjection\NonEvictablePoolsPass;
use Coatcheck\Symfony\DependencyInjection\SessionPass;
use Coatcheck\Symfony\DependencyInjection\TagAwarePoolsPass;
use Symfony\Component\DependencyInjection\Compiler\PassConfig;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\HttpKernel\Bundle\Bundle;

/**
 * Integrates coatcheck's cache adapters, lock stores and session handler with Symfony.
 *
 * @see DependencyInjection\Configuration
 */
final class CoatcheckBundle extends Bundle
{
    public function boot(): void
    {
        RequestContext::$framework = 'symfony';
        // Symfony resets only instantiated services, and nothing else depends on this one.
        $this->container->get('coatcheck.request_resetter');
    }

    public function build(ContainerBuilder $container): void
    {
        // Must run before CachePoolPass, which resolves pool arguments and removes their tags.
        $container->addCompilerPass(new TagAwarePoolsPass(), PassConfig::TYPE_BEFORE_OPTIMIZATION, 64);
        // Must run before FrameworkPass, which replaces the factories of session handlers.
        $container->addCompilerPass(new SessionPass(), PassConfig::TYPE_BEFORE_OPTIMIZATION, 1);
        $container->addCompilerPass(new FrameworkPass());
        // Must run after FrameworkPass, whose factories it looks for.
        $container->addCompilerPass(new InMemoryPass());
        // Must run after FrameworkPass too, and after CachePoolPass, which gives each chained pool its own adapter definitions.
        $container->addCompilerPass(new NonEvictablePoolsPass());
    }
}
