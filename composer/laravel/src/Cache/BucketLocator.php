<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\ExceptionInterface;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Coatcheck\Laravel\Tenancy\SwitchDetector;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Coatcheck\Laravel\Tenancy\Tenant;
use Coatcheck\Laravel\Tenancy\TenantNames;
use Illuminate\Contracts\Config\Repository as Config;

/**
 * Selects the buckets of a configured store for each call, and checks that they are this application's.
 * The check waits for the first call, because Laravel creates the store while it boots, and a refusal
 * then would also stop `artisan config:clear`.
 *
 * @internal
 */
final class BucketLocator
{
    /** With these, stancl/tenancy adds a tag to a tenant's cache entries, by which central code flushes them. */
    private const TAGGING_BOOTSTRAPPERS = [
        'Stancl\Tenancy\Bootstrappers\CacheTenancyBootstrapper', 'Stancl\Tenancy\Bootstrappers\CacheTagsBootstrapper',
    ];

    /** The result of setPrefix(), which replaces the configured prefix. */
    private ?string $prefix = null;

    /** @var array<string, Buckets> those of $tenant and $config, by their purpose */
    private array $buckets = [];

    /** @var array{string, string}|null the keyspaces of values and locks at boot */
    private ?array $central = null;

    private ?Tenant $tenant = null;
    private int $recheckAt = 0;

    /**
     * @param Config $config a copy, which selects the keyspace as it would on Redis. It is updated only if $isSeparate
     * @param bool|null $isSeparate the result of Tenancy::separates()
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly StoreSettings $settings,
        private readonly KeyspaceClaims $claims,
        private readonly Tenancy $tenancy,
        private Config $config,
        public readonly ?bool $isSeparate,
    ) {
    }

    public function getPrefix(): string
    {
        return $this->prefix ?? $this->settings->findPrefix($this->isSeparate ? $this->tenancy->findConfig() : $this->config);
    }

    public function setPrefix(string $prefix): void
    {
        $this->prefix = $prefix;
        $this->buckets = [];
    }

    /** @throws ExceptionInterface if the application has no prefix, that of a production site, or undecided tenants, or a request fails */
    public function locate(): Buckets
    {
        if ($this->isSeparate !== null) {
            $tenant = $this->tenancy->findTenant();
            $config = $this->isSeparate ? $this->tenancy->findConfig() : $this->config;
            if ($tenant !== $this->tenant || $config->all() !== $this->config->all()) {
                [$this->tenant, $this->config, $this->buckets] = [$tenant, clone $config, []];
            }
        }
        if (\time() >= $this->recheckAt) {
            RedisKeyspace::assertPrefixIsSet($this->config);
            $this->tenancy->assertDecided($this->isSeparate);
            foreach (array_unique($this->findCentralKeyspaces()) as $keyspace) {
                $this->claims->check($this->client, "cache keyspace \"$keyspace\"");
            }
            [$this->recheckAt, $this->buckets] = [time() + KeyspaceClaims::RECHECK_SECONDS, []];
        }
        return $this->buckets['own'] ??= $this->createOwnBuckets();
    }

    /**
     * Returns the buckets for what all tenants share, regardless of their prefixes.
     *
     * @throws ExceptionInterface see locate()
     */
    public function locateCentral(): Buckets
    {
        $buckets = $this->locate();
        return $this->buckets['central'] ??= $this->hasTenants() ? $this->createBuckets(...$this->findCentralKeyspaces()) : $buckets;
    }

    /** @throws ExceptionInterface see locate() */
    public function locateScheduler(): Buckets
    {
        return $this->tenancy->isSchedulerCentral() ? $this->locateCentral() : $this->locate();
    }

    /**
     * Returns stancl/tenancy's tag for the current tenant, if it uses tags.
     *
     * @throws ExceptionInterface see locate()
     */
    public function findTenantsTag(): ?string
    {
        $this->locate();
        $settings = $this->config->all()['tenancy'] ?? [];
        $isTagging = $this->tenant !== null && array_intersect($settings['bootstrappers'] ?? [], self::TAGGING_BOOTSTRAPPERS) !== [];
        return $isTagging ? ($settings['cache']['tag_base'] ?? '') . $this->tenant->key : null;
    }

    /**
     * Returns the buckets for values with that tag, which central code can reach. Call findTenantsTag() first.
     *
     * @param \Closure(Buckets): void $flushTag removes what a deleted tenant has left
     *
     * @throws ExceptionInterface see locate()
     */
    public function locateTagged(\Closure $flushTag): Buckets
    {
        if (!isset($this->buckets['tagged'])) {
            $buckets = $this->createBuckets(...$this->settings->findKeyspaces($this->config, $this->prefix));
            $this->tenancy->names($this->client)->inherit($this->tenant, "$buckets->tagsName\0{$this->tenant->key}", static fn () => $flushTag($buckets));
            $this->buckets['tagged'] = $buckets;
        }
        return $this->buckets['tagged'];
    }

    /**
     * Reports whether a lock has been held since before the upgrade from release 0.2.
     *
     * @throws ExceptionInterface if a request fails
     */
    public function hasFormerLock(string $name, string $bucket): bool
    {
        $heldMs = $this->isSeparate ? $this->client->lockInfo($name, '', $bucket)['holders'][0]['held_ms'] ?? null : null;
        $names = $this->tenancy->names($this->client);
        $isOld = $heldMs !== null && microtime(true) - $heldMs / 1000 < $names->findUpgradeTime();
        return $isOld && ($this->tenant === null || $names->identify($this->tenant)['predatesUpgrade']);
    }

    /**
     * Notes the bucket of a new lock for the jobs that are dispatched next.
     *
     * @return list<string> the other buckets in which the running job's dispatcher may have taken it
     */
    public function exchangeLockOrigins(string $bucket): array
    {
        if ($this->central === null) {
            return []; // there are no tenants
        }
        $store = $this->central[1];
        $this->tenancy->lockOrigins?->add($store, $bucket);
        return $this->tenancy->lockOrigins?->find($store, function (): array {
            $locks = $this->settings->findKeyspaces($this->config, $this->prefix)[1];
            return [Buckets::name($locks . ($this->isSeparate ? $this->findFormerSuffix() : '')), Buckets::name($locks)];
        }) ?? [];
    }

    /**
     * Flushes the tenants' values, unless one is current.
     *
     * @throws ExceptionInterface see locate()
     */
    public function flushTenants(): void
    {
        $this->locate();
        if ($this->tenant !== null || !$this->hasTenants()) {
            return;
        }
        $own = $this->settings->findKeyspaces($this->config, $this->prefix)[0];
        $prefixes = $this->client->bucket(Buckets::name($this->findCentralKeyspaces()[0], 'laravel-prefixes'));
        $prefixes->mset(['flushed' => $own, sha1($own) => $own]);
        foreach (array_chunk(iterator_to_array($prefixes->keys(), false), 1000) as $keys) {
            $this->client->callAll(array_merge(...array_map(Buckets::buildFlushCalls(...), array_values(array_filter($prefixes->mget($keys), is_string(...))))));
        }
    }

    private function hasTenants(): bool
    {
        return $this->isSeparate !== null && $this->tenancy->hasTenants();
    }

    /** @return array{string, string} */
    private function findCentralKeyspaces(): array
    {
        return $this->hasTenants() ? $this->central ??= $this->settings->findKeyspaces($this->tenancy->boot) : $this->settings->findKeyspaces($this->config);
    }

    private function findFormerSuffix(): string
    {
        return TenantNames::toSuffix(SwitchDetector::findSwitches($this->tenancy, ofSessions: false));
    }

    private function createOwnBuckets(): Buckets
    {
        $keyspaces = $this->settings->findKeyspaces($this->config, $this->prefix);
        $central = $this->hasTenants() ? $this->findCentralKeyspaces() : $keyspaces;
        if ($this->tenant !== null && $keyspaces[0] !== $central[0]) {
            $this->listPrefix($keyspaces[0], $central[0]);
        }
        foreach ($this->isSeparate ? $keyspaces : [] as $i => $keyspace) {
            $names = $this->tenancy->names($this->client);
            if ($this->tenant !== null) {
                $keyspaces[$i] .= $names->findSuffix($this->tenant, "cache:$keyspace", "cache:$central[$i]", $this->findFormerSuffix(...));
            } elseif ($this->prefix === null && $keyspace !== $central[$i]) {
                $names->claim("cache:$keyspace", 'central');
            }
        }
        return $this->createBuckets($keyspaces[0], $keyspaces[1]);
    }

    /** Lets a central flush find a tenant's own prefix. If one has already missed what release 0.2 wrote there, it is made up for. */
    private function listPrefix(string $keyspace, string $central): void
    {
        $prefixes = $this->client->bucket(Buckets::name($central, 'laravel-prefixes'));
        if ($prefixes->get(sha1($keyspace)) === null && $prefixes->setnx(sha1($keyspace), $keyspace) && $prefixes->exists('flushed') > 0) {
            $this->client->callAll(Buckets::buildFlushCalls($keyspace));
        }
    }

    private function createBuckets(string $values, string $locks): Buckets
    {
        return new Buckets($this->client, $values, $locks, $this->settings->isEvictable());
    }
}
