<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\Client\ClientInterface;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Illuminate\Config\Repository;
use Illuminate\Console\Scheduling\Schedule;
use Illuminate\Container\Container;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Database\Eloquent\Model;
use Illuminate\Queue\Events\JobProcessing;

/**
 * Asks the application for its current tenant. What tenants share depended on the former drivers, which
 * nothing reveals, so the application must say that in COATCHECK_TENANTS.
 *
 * @internal
 */
final class Tenancy
{
    private const OWN_TENANT = 'coatcheck.tenant';
    private const STANCL = 'Stancl\Tenancy\Tenancy';
    private const QUESTION = 'Set COATCHECK_TENANTS to what each tenant has of its own: "separate" for sessions, cache and locks, '
        . '"sessions", "cache" for cache and locks, or "shared" for nothing';

    /** Holds the tenant that a package is switching to. It is a binding, so that it ends with Octane's request. */
    private const NEXT_TENANT = 'coatcheck.next_tenant';

    /** The configuration before any tenant was current. */
    public readonly Config $boot;

    /** Null unless COATCHECK_TENANTS is set. */
    public readonly ?LockOrigins $lockOrigins;

    private ?Tenant $tenant = null;
    private bool $isAsking = false;
    private bool $isSchedulerCentral = true;

    /** @var array<string, TenantNames> by transport, because that of a migration's trial must not wait */
    private array $names = [];

    public function __construct(private readonly Application $app, private readonly Config $config)
    {
        $this->boot = new Repository($config->all());
        $this->lockOrigins = empty($config->all()['coatcheck']['tenants']) ? null : new LockOrigins($app);
        if ($this->lockOrigins !== null) {
            $this->watchSwitches();
        }
    }

    /**
     * @param 'sessions'|'cache' $kind
     * @return bool|null null if the application has not said
     *
     * @throws InvalidArgumentException if the setting is invalid
     */
    public static function separates(Config $config, string $kind): ?bool
    {
        $setting = $config->all()['coatcheck']['tenants'] ?? '';
        return match (\is_string($setting) ? strtolower(trim($setting)) : null) {
            '' => null,
            'separate', $kind => true,
            'shared', 'sessions', 'cache' => false,
            default => throw new InvalidArgumentException('coatcheck: ' . json_encode($setting) . ' is not valid. ' . self::QUESTION),
        };
    }

    public function hasTenants(): bool
    {
        return $this->findBinding($this->findApplication()) !== null;
    }

    /**
     * Returns the same object for as long as the tenant stays current.
     *
     * @throws InvalidArgumentException if the binding is unusable
     */
    public function findTenant(): ?Tenant
    {
        $app = $this->findApplication();
        $binding = $this->findBinding($app);
        $isSwitching = $binding !== self::OWN_TENANT && $app->bound(self::NEXT_TENANT);
        $source = $this->resolve($app, $isSwitching ? self::NEXT_TENANT : $binding);
        if ($source === null || $source === '') {
            return null;
        }
        $isSame = $source === $this->tenant?->source && $isSwitching === $this->tenant->isSwitching;
        return $isSame ? $this->tenant : $this->tenant = new Tenant($source, $isSwitching);
    }

    /** @throws InvalidArgumentException if the application has tenants but no setting, or the reverse */
    public function assertDecided(?bool $isSeparate): void
    {
        if ($isSeparate === null && $this->hasTenants()) {
            throw new InvalidArgumentException('coatcheck: this application has tenants. ' . self::QUESTION);
        }
        if ($isSeparate && !$this->hasTenants()) {
            throw new InvalidArgumentException('coatcheck: COATCHECK_TENANTS separates tenants, but nothing names them. Bind '
                . self::OWN_TENANT . " to the current one in a provider's register(), or set COATCHECK_TENANTS=shared");
        }
    }

    /** Spares most pages the work of SwitchDetector. */
    public function mayHaveSwitched(): bool
    {
        $app = $this->findApplication();
        $now = $this->findConfig()->all();
        $before = $this->boot->all();
        return ($now['database'] ?? null) !== ($before['database'] ?? null) || ($now['session'] ?? null) !== ($before['session'] ?? null)
            || $app->resolved('redis') || $app->resolved('cache');
    }

    public function isSchedulerCentral(): bool
    {
        return $this->isSchedulerCentral;
    }

    public function names(ClientInterface $client): TenantNames
    {
        $transport = $client->getTransport();
        $warn = fn (string $message) => $this->findApplication()->make('log')->warning($message);
        return $this->names[$transport::class . $transport->socket()] ??= new TenantNames($client, RedisKeyspace::nameSessions($this->boot), $warn);
    }

    /** Under Octane, each request has a clone of the application, with a configuration of its own. */
    public function findApplication(): Application
    {
        $current = Container::getInstance();
        $isClone = $current !== $this->app && $current instanceof Application && $current->bound(self::class) && $current->make(self::class) === $this;
        return $isClone ? $current : $this->app;
    }

    public function findConfig(): Config
    {
        $app = $this->findApplication();
        return $app === $this->app ? $this->config : $app->make('config');
    }

    private function findBinding(Application $app): ?string
    {
        return match (true) {
            $app->bound(self::OWN_TENANT) => self::OWN_TENANT,
            $app->bound(self::STANCL) => self::STANCL,
            default => $this->config->all()['multitenancy']['current_tenant_container_key'] ?? null,
        };
    }

    private function resolve(Application $app, ?string $binding): mixed
    {
        if ($binding === self::STANCL) {
            // If this service were created while Octane boots, it would keep its tenant between requests.
            $tenancy = $app->resolved($binding) ? $app->make($binding) : null;
            return $tenancy?->initialized ? $tenancy->tenant : null;
        }
        if ($this->isAsking) {
            throw new InvalidArgumentException("coatcheck: $binding must not use the cache or the session");
        }
        $this->isAsking = true;
        try {
            return $binding !== null && $app->bound($binding) ? $app->make($binding) : null;
        } finally {
            $this->isAsking = false;
        }
    }

    private function followSave(Model $model): void
    {
        $column = $model->usesTimestamps() ? $model->getCreatedAtColumn() : null;
        if ($column !== null && $model->isDirty($column) && $this->hasTenants()) {
            // The model may be no tenant, so an outage must not fail its save.
            rescue(fn () => $this->names($this->app->make(ClientInterface::class))->followSave($model), report: false);
        }
    }

    /** @psalm-suppress UndefinedInterfaceMethod the application is Laravel's container */
    private function watchSwitches(): void
    {
        $events = $this->app->make('events');
        $events->listen(
            ['Stancl\Tenancy\Events\BootstrappingTenancy', 'Spatie\Multitenancy\Events\MakingTenantCurrentEvent'],
            function (object $event): void {
                $this->findApplication()->instance(self::NEXT_TENANT, $event->tenant ?? $event->tenancy->tenant);
            },
        );
        $events->listen([
            'Stancl\Tenancy\Events\TenancyBootstrapped', 'Stancl\Tenancy\Events\EndingTenancy',
            'Spatie\Multitenancy\Events\MadeTenantCurrentEvent', JobProcessing::class,
        ], fn () => $this->findApplication()->forgetInstance(self::NEXT_TENANT));
        // After a save, stancl's models have forgotten their original attributes, and a new tenant's seeders have run.
        $events->listen('eloquent.saving: *', fn (string $event, array $models) => $this->followSave($models[0]));
        if ($this->app->runningInConsole()) {
            // Each run of the scheduler resolves its schedule first. A task may then leave any tenant current.
            $this->app->beforeResolving(Schedule::class, function (): void {
                $this->isSchedulerCentral = $this->findTenant() === null;
            });
        }
    }
}
