<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Bundle;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use Psr\Log\NullLogger;
use Symfony\Component\DependencyInjection\ContainerBuilder;

/**
 * Deploys an application to release directories, and runs each release in its own process.
 */
trait ReleaseTestTrait
{
    use ClientTestTrait;

    /** The application's prefix. */
    private string $name;

    protected function setUp(): void
    {
        $this->name = self::uniqueName();
    }

    private function locate(string $release): string
    {
        return getenv('COATCHECK_TEST_DIR') . "/$this->name/releases/$release";
    }

    /**
     * Returns what $use returns for the container. The services "test.<ID>" are public aliases.
     *
     * @param array<string, mixed> $framework
     * @param list<string> $services the IDs that get an alias
     */
    private function runRelease(
        string $release,
        array $framework,
        \Closure $use,
        array $services = [],
        array $coatcheck = [],
        ?\Closure $configure = null,
        string $environment = 'test',
    ): mixed {
        $directory = $this->locate($release);
        is_dir($directory) || mkdir($directory, recursive: true);
        $coatcheck += ['dsn' => 'coatcheck://' . Daemon::sharedSocket(), 'session' => ['prefix' => $this->name]];
        $build = static function (ContainerBuilder $container) use ($services, $configure): void {
            $container->register('logger', NullLogger::class);
            foreach ($services as $id) {
                $container->setAlias("test.$id", $id)->setPublic(true);
            }
            $configure?->__invoke($container);
        };
        $kernel = new TestKernel($directory, ['framework' => $framework, 'coatcheck' => $coatcheck], $build, environment: $environment);
        return ChildProcess::fork(static function () use ($kernel, $use): mixed {
            $kernel->boot();
            return $use($kernel->getContainer());
        })->wait();
    }
}
