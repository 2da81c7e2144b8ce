<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Keyspace\DefaultPrefix;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Illuminate\Config\Repository;
use Illuminate\Container\Container;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;

/**
 * Tells the drivers which tenant is current, and whether to follow it. A site that comes from the
 * database driver needs them to, but one that only reads a second database does not, so it must say which.
 *
 * @internal
 */
final class Tenancy
{
    /** With these, stancl/tenancy adds a tag to a tenant's cache entries, by which central code flushes them. */
    private const TAGGING_BOOTSTRAPPERS = [
        'Stancl\Tenancy\Bootstrappers\CacheTenancyBootstrapper', 'Stancl\Tenancy\Bootstrappers\CacheTagsBootstrapper',
    ];

    private const STANCL_TENANT = 'Stancl\Tenancy\Contracts\Tenant';

    /** The configuration before any tenant was current. */
    public readonly Config $boot;

    private readonly SwitchDetector $detector;

    /** The last result of findTenant(), and the Redis prefixes that it has seen. */
    private Tenant $tenant;

    /** @var list<string> */
    private array $redisPrefixes = [];

    public function __construct(private readonly Application $app, Config $config)
    {
        $this->boot = new Repository($config->all());
        $this->detector = new SwitchDetector($this->boot);
        $this->tenant = new Tenant($this->boot);
    }

    /** @throws InvalidArgumentException if the setting is invalid */
    public function mode(): Mode
    {
        return Mode::fromConfig($this->findApplication()->make('config'));
    }

    /** Returns the same object for as long as nothing is switched. */
    public function findTenant(): Tenant
    {
        $app = $this->findApplication();
        $config = $app->make('config');
        $redisPrefixes = $this->detector->findRedisPrefixes($app, $config);
        if ($config->all() !== $this->tenant->config->all() || $redisPrefixes !== $this->redisPrefixes) {
            $switches = array_unique([...$this->detector->findDatabases($app, $config), ...$redisPrefixes]);
            $this->tenant = new Tenant(new Repository($config->all()), array_values($switches));
            $this->redisPrefixes = $redisPrefixes;
        }
        return $this->tenant;
    }

    /** Like findTenant(), but also counts a prefix that was set on the cache store. */
    public function findSessionTenant(): Tenant
    {
        $tenant = $this->findTenant();
        $storePrefix = $this->detector->findStorePrefix($this->findApplication(), $tenant->config);
        return new Tenant($tenant->config, [...$tenant->switches, ...$storePrefix]);
    }

    /** Returns the current tenant's session namespace, if tenants are separate. */
    public function findNamespace(): string
    {
        return self::nameNamespace($this->findSessionTenant());
    }

    /** @throws InvalidArgumentException if a session that starts now in this namespace could be another tenant's */
    public function assertSessionMayStart(string $namespace): void
    {
        $tenant = $this->findSessionTenant();
        $mode = Mode::fromConfig($tenant->config);
        if ($mode === Mode::Separate && $namespace !== self::nameNamespace($tenant)) {
            throw new InvalidArgumentException('coatcheck: the session driver was created for another tenant, and the '
                . "application's own session manager cannot follow a switch; call Session::forgetDrivers() after each one");
        }
        // An application that changes the namespace for each tenant has separated them itself.
        if ($mode === Mode::Undecided && $tenant->switches !== [] && $namespace === DefaultPrefix::select($this->boot)) {
            throw new InvalidArgumentException(self::explainSetting($tenant));
        }
    }

    /**
     * Only warns, because the switch may be to a report's database, on a rare page.
     *
     * @param array<string, mixed> $settings those of a cache store that a web request is creating
     */
    public function warnIfUndecided(array $settings): void
    {
        $tenant = $this->findTenant();
        if ($tenant->switches === [] || Mode::fromConfig($tenant->config) !== Mode::Undecided) {
            return;
        }
        $locate = static fn (Config $config) => [$config->get('cache.prefix'), RedisKeyspace::fromConnection($config, null)->qualifyPrefix('')];
        $hasTenantsPrefix = !in_array($settings['prefix'] ?? null, [null, ...array_column($this->boot->get('cache.stores', []), 'prefix')], true);
        if (!$hasTenantsPrefix && $locate($tenant->config) === $locate($this->boot)) {
            $this->findApplication()->make('log')->warning(self::explainSetting($tenant));
        }
    }

    /** @param array<mixed> $tags */
    public function hasTenantsTag(array $tags): bool
    {
        $app = $this->findApplication();
        $config = $app->make('config');
        $isTagging = array_intersect($config->get('tenancy.bootstrappers') ?? [], self::TAGGING_BOOTSTRAPPERS) !== [];
        $tenant = $isTagging && $app->bound(self::STANCL_TENANT) ? $app->make(self::STANCL_TENANT) : null;
        return $tenant !== null && in_array($config->get('tenancy.cache.tag_base') . $tenant->getTenantKey(), $tags, true);
    }

    /** Under Octane, each request has a clone of the application, with a configuration of its own. */
    public function findApplication(): Application
    {
        $current = Container::getInstance();
        $isClone = $current !== $this->app && $current instanceof Application && $current->bound(self::class) && $current->make(self::class) === $this;
        return $isClone ? $current : $this->app;
    }

    private static function nameNamespace(Tenant $tenant): string
    {
        return DefaultPrefix::select($tenant->config) . $tenant->suffix();
    }

    private static function explainSetting(Tenant $tenant): string
    {
        return 'coatcheck: set COATCHECK_TENANTS=separate to give each tenant its own sessions, cache and locks, or '
            . 'COATCHECK_TENANTS=shared if the application has no tenants, or they may share those. It must say which, because '
            . 'this request has switched to another database or key prefix: ' . implode(', ', $tenant->switches);
    }
}
