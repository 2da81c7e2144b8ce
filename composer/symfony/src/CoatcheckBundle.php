<?php

declare(strict_types=1);

namespace Coatcheck\Symfony;

use Coatcheck\Symfony\DependencyInjection\FrameworkPass;
use Coatcheck\Symfony\DependencyInjection\TagAwarePoolsPass;
use Symfony\Component\DependencyInjection\Compiler\PassConfig;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\HttpKernel\Bundle\Bundle;

/**
 * Registers the client, the cache adapters, the lock stores and the session handler as services of
 * a Symfony application. DependencyInjection\Configuration has the settings.
 */
final class CoatcheckBundle extends Bundle
{
    public function boot(): void
    {
        // Symfony resets only instantiated services, and Coatcheck\Lock needs no service.
        $this->container->get('coatcheck.request_resetter');
    }

    public function build(ContainerBuilder $container): void
    {
        // Must run before Symfony's pass that sets the pools' arguments and removes their tags.
        $container->addCompilerPass(new TagAwarePoolsPass(), PassConfig::TYPE_BEFORE_OPTIMIZATION, 64);
        $container->addCompilerPass(new FrameworkPass());
    }
}
