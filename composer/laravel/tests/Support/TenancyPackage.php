<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Illuminate\Cache\Repository;
use Illuminate\Database\Eloquent\Model;
use Illuminate\Foundation\Application;

/**
 * Stands in for stancl/tenancy 3 and 4 and spatie/laravel-multitenancy 4. It has their bindings and events, and
 * switches in their order: stancl names the tenant first, and spatie last.
 */
final class TenancyPackage
{
    public const VARIANTS = [
        'stancl 3' => ['database', 'tag'],
        'stancl 4' => ['database', 'prefix'],
        'stancl 4, one database' => ['prefix'],
        'spatie' => ['prefix', 'database'],
        "spatie, the landlord's users" => [],
        'spatie, one database' => ['prefix'],
    ];

    /** Like those of stancl's service. */
    public ?Model $tenant = null;
    public bool $initialized = false;

    /** Runs after each step of a switch, as an application's own bootstrapper or task can. */
    public ?\Closure $afterStep = null;

    private readonly bool $isStancl;
    private readonly string $centralPrefix;

    public function __construct(private readonly Application $app, private readonly string $variant)
    {
        $this->isStancl = str_starts_with($variant, 'stancl');
        $this->centralPrefix = $app->make('config')->get('cache.prefix');
        if ($this->isStancl) {
            $app->singleton('Stancl\Tenancy\Tenancy', fn () => $this);
        }
    }

    /** @return array<string, mixed> */
    public static function configure(string $variant): array
    {
        return match ($variant) {
            'stancl 3' => ['tenancy' => ['bootstrappers' => ['Stancl\Tenancy\Bootstrappers\CacheTenancyBootstrapper'], 'cache' => ['tag_base' => 'tenant']]],
            'stancl 4', 'stancl 4, one database' => [],
            default => ['multitenancy.current_tenant_container_key' => 'currentTenant'],
        };
    }

    public static function createTenant(string $key, ?string $createdAt = '2020-01-01 00:00:00', ?string $database = null): Model
    {
        $tenant = new class extends Model {
            public $incrementing = false;
            protected $table = 'tenants';
        };
        return $tenant->newFromBuilder(['id' => $key, 'created_at' => $createdAt, 'database' => $database ?? "db_$key"]);
    }

    public function switchTo(?Model $tenant): void
    {
        $events = $this->app->make('events');
        if ($this->tenant !== null) {
            $events->dispatch('Stancl\Tenancy\Events\EndingTenancy', [(object) ['tenancy' => $this]]);
            $this->runSteps(null);
            [$this->tenant, $this->initialized] = [null, false];
            $this->app->forgetInstance('currentTenant');
        }
        $this->tenant = $tenant;
        if ($tenant !== null && $this->isStancl) {
            $this->app->make('Stancl\Tenancy\Tenancy')->initialized = true;
            $events->dispatch('Stancl\Tenancy\Events\BootstrappingTenancy', [(object) ['tenancy' => $this]]);
            $this->runSteps($tenant);
            $events->dispatch('Stancl\Tenancy\Events\TenancyBootstrapped', [(object) ['tenancy' => $this]]);
        } elseif ($tenant !== null) {
            $events->dispatch('Spatie\Multitenancy\Events\MakingTenantCurrentEvent', [(object) ['tenant' => $tenant]]);
            $this->runSteps($tenant);
            $this->app->instance('currentTenant', $tenant);
            $events->dispatch('Spatie\Multitenancy\Events\MadeTenantCurrentEvent', [(object) ['tenant' => $tenant]]);
        }
    }

    /** Returns what the Cache facade uses. */
    public function cache(): Repository
    {
        $cache = $this->app->make('cache')->store();
        return $this->variant === 'stancl 3' && $this->tenant !== null ? $cache->tags("tenant{$this->tenant->getKey()}") : $cache;
    }

    private function runSteps(?Model $tenant): void
    {
        $config = $this->app->make('config');
        foreach (self::VARIANTS[$this->variant] as $step) {
            if ($step === 'database') {
                $config->set('database.connections.tenant', $tenant === null ? null : ['database' => $tenant->getAttributes()['database']]);
                $config->set('database.default', $tenant === null ? 'central' : 'tenant');
            } elseif ($step === 'prefix' && $this->isStancl) {
                $this->app->make('cache')->store()->setPrefix($this->centralPrefix . ($tenant === null ? '' : "tenant_{$tenant->getKey()}_"));
            } elseif ($step === 'prefix') {
                $config->set('cache.prefix', $tenant === null ? $this->centralPrefix : "tenant_id_{$tenant->getKey()}");
                $this->app->make('cache')->store()->setPrefix($config->get('cache.prefix'));
            }
            if ($tenant !== null) {
                $this->afterStep?->__invoke();
            }
        }
    }
}
