<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Bundle;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Symfony\DependencyInjection\NonEvictablePoolsPass;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Component\Cache\Adapter\TagAwareAdapterInterface;
use Symfony\Component\DependencyInjection\ChildDefinition;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\Filesystem\Filesystem;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Transport\Serialization\ClaimCheckSerializer;

/**
 * Tests that the pools that hold state survive a full daemon, a deploy and an upgrade.
 */
final class StatePoolsTest extends TestCase
{
    use ReleaseTestTrait;

    /** Symfony fetches these items again after a miss. */
    private const FRAMEWORK_CACHES = [
        'cache.http_client.pool',
        'cache.mailer.webhook',
        'cache.security.discovery',
        'cache.translation.providers',
    ];

    public function testEveryPoolOfTheFrameworkIsClassified(): void
    {
        // The components are siblings in vendor/, and two levels down in the monorepo and in Debian.
        $bundle = dirname((new \ReflectionClass(FrameworkBundle::class))->getFileName());
        $packages = basename($bundle) === 'FrameworkBundle' ? dirname($bundle, 2) . '/*/*' : dirname($bundle) . '/*';
        $source = implode(array_map(file_get_contents(...), glob("$packages/Resources/config/*.php")));
        preg_match_all("/->set\('([^']+)'[^\n]*\s+->parent\('cache\.app'\)/", $source, $matches);

        self::assertContains('cache.rate_limiter', $matches[1]);
        self::assertCount(substr_count($source, "parent('cache.app')"), $matches[1]);
        self::assertSame([], array_values(array_diff($matches[1], NonEvictablePoolsPass::FRAMEWORK_POOLS, self::FRAMEWORK_CACHES)));
    }

    public function testSecurityStateSurvivesAFullDaemon(): void
    {
        TestEnvironment::skipInQuickTier();
        $daemon = Daemon::startSmall();
        $storages = [
            'security.authenticator.oidc_login.ended_sessions' => 0,
            'security.authenticator.access_token.sender_constraint.dpop' => 1,
        ];
        // SecurityBundle defines them like this, but only if the JWT library is installed.
        $configure = static function (ContainerBuilder $container) use ($storages): void {
            $container->setDefinition('cache.security', new ChildDefinition('cache.app'))->addTag('cache.pool')->setPublic(true);
            foreach ($storages as $parent => $position) {
                $container->register($parent, \ArrayObject::class)->setFactory([self::class, 'collect'])->setArguments([null, null])->setAbstract(true);
                $container->setDefinition("$parent.main", new ChildDefinition($parent))->replaceArgument($position, new Reference('cache.app'))->setPublic(true);
            }
        };
        $use = static function (object $container) use ($daemon, $storages): array {
            $pools = [$container->get('cache.app'), $container->get('cache.security')];
            foreach ($storages as $parent => $position) {
                $pools[] = $container->get("$parent.main")[$position];
            }
            foreach ($pools as $i => $pool) {
                $pool->save($pool->getItem("key$i"));
            }
            $daemon->overflow(static fn (string $key, string $value) => $pools[0]->save($pools[0]->getItem($key)->set($value)));
            return array_map(static fn (object $pool, int $i) => $pool->hasItem("key$i"), $pools, array_keys($pools));
        };
        $hits = $this->runRelease('1', ['cache' => ['app' => 'cache.adapter.coatcheck']], $use, [], ['dsn' => $daemon->socket], $configure);
        self::assertSame([false, true, true, true], $hits);
        $daemon->stop();
    }

    public function testClaimedMessageSurvivesADeployAndAFullDaemon(): void
    {
        if (!class_exists(ClaimCheckSerializer::class)) {
            self::markTestSkipped('requires Messenger 8.2');
        }
        $daemon = Daemon::startSmall();
        $framework = [
            'cache' => ['pools' => ['claims' => ['adapter' => 'cache.adapter.coatcheck', 'default_lifetime' => 600]]],
            'messenger' => ['transports' => ['async' => ['dsn' => 'in-memory://', 'claim_check' => ['cache_pool' => 'claims', 'max_size' => 2000]]]],
        ];
        $id = '.messenger.transport.async.claim_check_serializer';
        $run = fn (string $release, \Closure $use) => $this->runRelease($release, $framework, $use, [$id], ['dsn' => $daemon->socket]);

        $encoded = $run('1', static fn (object $c) => $c->get("test.$id")->encode(new Envelope((object) ['text' => str_repeat('x', 9000)])));
        $daemon->overflow();

        self::assertLessThan(2000, strlen($encoded['body']));
        self::assertSame(9000, $run('2', static fn (object $c) => strlen($c->get("test.$id")->decode($encoded)->getMessage()->text)));
        $daemon->stop();
    }

    public static function collect(mixed ...$arguments): \ArrayObject
    {
        return new \ArrayObject($arguments);
    }

    public function testStateSurvivesADeployButCachesDoNot(): void
    {
        self::assertSame([], $this->visit('1'));
        self::assertSame(self::listState(), $this->visit('2'));
    }

    public function testEnvironmentsAndApplicationsStayApart(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visit('1');
        self::assertSame([], $this->visit('2', environment: 'staging'));
        self::assertSame([], $this->visit('3', coatcheck: ['session' => ['prefix' => self::uniqueName()]]));
    }

    public function testSeedOfTheApplicationDecides(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visit('1', seed: 'first');
        self::assertSame([], $this->visit('2', seed: 'second'));
        self::assertSame([], $this->visit('3', seed: '%kernel.project_dir%'));
        self::assertSame([], $this->visit('4', seed: '%kernel.project_dir%'));
        self::assertSame(['cache.app', ...self::listState()], $this->visit('5', seed: 'first'));
    }

    /** @return iterable<string, array{string, string, string}> an older release, the last one of 0.2.0, and the upgrade */
    public static function provideUpgrades(): iterable
    {
        yield 'same directory' => ['other', 'app', 'app'];
        yield 'new directory' => ['9', '10', '11'];
        yield 'subdirectory' => ['9/app', '10/app', '11/app'];
        yield 'no numbers' => ['other', 'blue', 'green'];
    }

    /** @dataProvider provideUpgrades */
    #[DataProvider('provideUpgrades')]
    public function testStateSurvivesTheUpgradeAndARollback(string $older, string $previous, string $upgrade): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visitUnpinned($older, 'older');
        $this->visitUnpinned($previous, 'before');
        touch($this->locate($older), time() - 60);

        $survivors = static fn (array $hits) => array_values(array_diff($hits, ['cache.app']));
        self::assertSame(self::listState(), $survivors($this->visit($upgrade, 'before')));
        $this->visit($upgrade, 'after');
        self::assertSame(self::listState(), $survivors($this->visitUnpinned($previous, 'after')));
        (new Filesystem())->remove(dirname($this->locate('any')));
        self::assertSame(self::listState(), $this->visit('12', 'before'));
    }

    public function testUpgradeFollowsTheReleaseThatASiteWasRolledBackTo(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visitUnpinned('1', 'live');
        $this->visitUnpinned('2', 'abandoned');
        touch($this->locate('1'), time() - 60);
        symlink('releases/1', dirname($this->locate('1'), 2) . '/current');

        self::assertSame(self::listState(), $this->visit('3', 'live'));
    }

    public function testCommandsOfANewReleaseReachTheState(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visit('1');
        $change = static function (object $container): array {
            $pool = $container->get('plain');
            foreach (['a1', 'a2', 'b1', 'b2'] as $key) {
                $pool->saveDeferred($pool->getItem($key)->set($key));
            }
            $pool->commit();
            $pool->clear('a');
            $pool->deleteItems(['visitor', 'b1']);
            $container->get('tagged')->invalidateTags(['tag']);
            return array_map(static fn (object $item) => $item->get(), iterator_to_array($pool->getItems(['a1', 'b1', 'b2'])));
        };
        self::assertEquals(['a1' => null, 'b1' => null, 'b2' => 'b2'], $this->deploy('2', $change));
        self::assertSame(array_values(array_diff(['cache.app', ...self::listState()], ['plain', 'tagged'])), $this->visit('1'));

        self::assertTrue($this->deploy('3', static fn (object $container) => $container->get('cache.global_clearer')->clear('') ?? true));
        self::assertSame([], $this->visit('4'));
    }

    public function testPoolThatIsDerivedFromAStatePoolHasItsOwnItems(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visit('1');
        self::assertFalse($this->deploy('1', static fn (object $container) => $container->get('derived')->hasItem('visitor')));
    }

    public function testStatePoolsWorkWithTheFakeDaemon(): void
    {
        TestEnvironment::skipInQuickTier();
        $use = static fn (object $container) => array_map(
            static fn () => $container->get('test.limiter.default')->create('visitor')->consume()->isAccepted(),
            [1, 2],
        );
        self::assertSame([true, false], $this->deploy('1', $use, ['dsn' => 'coatcheck://memory']));
    }

    public function testPoolThatWasCreatedDuringAnOutageFindsItsState(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->visit('1');
        $link = $this->locate('daemon.sock');
        $use = static function (object $container) use ($link): array {
            $duringOutage = $container->get('plain')->hasItem('visitor');
            symlink(Daemon::sharedSocket(), $link);
            return [$duringOutage, $container->get('plain')->hasItem('visitor')];
        };
        self::assertSame([false, true], $this->deploy('2', $use, ['dsn' => "coatcheck://$link?transport=stream&connect_timeout=0.1"]));
    }

    /** @return list<string> the pools and rate limiters that hold state */
    private static function listState(): array
    {
        return [...array_keys(self::describePools()), 'limiter.default', 'limiter.on_app', 'limiter.on_chain'];
    }

    /** @return array<string, array<string, mixed>> */
    private static function describePools(): array
    {
        return [
            'plain' => ['adapter' => 'cache.adapter.coatcheck'],
            'tagged' => ['adapter' => 'cache.adapter.coatcheck_tag_aware', 'tags' => true],
            'wrapped' => ['adapter' => 'cache.adapter.coatcheck', 'tags' => true],
            'chained' => ['adapters' => ['cache.adapter.array', 'cache.adapter.coatcheck']],
            'provided' => ['provider' => 'coatcheck://' . Daemon::sharedSocket()],
        ];
    }

    /** Uses the names of version 0.2.0, which are Symfony's for the default seed of that directory. */
    private function visitUnpinned(string $release, string $key): array|string
    {
        is_dir($this->locate($release)) || mkdir($this->locate($release), recursive: true);
        $seed = '_' . $this->locate($release) . '.%kernel.container_class%';
        return $this->visit('../' . self::uniqueName(), $key, $seed);
    }

    /** Leaves a key in each pool and rate limiter, and returns those that had it already. */
    private function visit(string $release, string $key = 'visitor', ?string $seed = null, array $coatcheck = [], string $environment = 'test'): array|string
    {
        $use = static fn (object $container) => array_values(array_filter(
            ['cache.app', ...self::listState()],
            static function (string $id) use ($container, $key): bool {
                if (str_starts_with($id, 'limiter.')) {
                    return !$container->get("test.$id")->create($key)->consume()->isAccepted();
                }
                $pool = $container->get($id);
                $item = $pool->getItem($key);
                $pool->save($pool instanceof TagAwareAdapterInterface ? $item->tag('tag') : $item);
                return $item->isHit();
            },
        ));
        return $this->deploy($release, $use, $coatcheck, $seed, $environment);
    }

    private function deploy(string $release, \Closure $use, array $coatcheck = [], ?string $seed = null, string $environment = 'test'): mixed
    {
        $pools = array_map(static fn (array $pool) => $pool + ['public' => true], self::describePools());
        $limiter = ['policy' => 'fixed_window', 'limit' => 1, 'interval' => '1 hour', 'lock_factory' => null];
        $framework = [
            'cache' => array_filter([
                'app' => 'cache.adapter.coatcheck',
                'prefix_seed' => $seed,
                'pools' => $pools + ['shared_chain' => $pools['chained'], 'derived' => ['adapter' => 'plain', 'public' => true]],
            ]),
            'rate_limiter' => [
                'default' => $limiter,
                'on_app' => $limiter + ['cache_pool' => 'cache.app'],
                'on_chain' => $limiter + ['cache_pool' => 'shared_chain'],
            ],
        ];
        $coatcheck += ['cache' => ['non_evictable_pools' => array_keys($pools)]];
        return $this->runRelease($release, $framework, $use, preg_grep('/^limiter\./', self::listState()), $coatcheck, environment: $environment);
    }
}
