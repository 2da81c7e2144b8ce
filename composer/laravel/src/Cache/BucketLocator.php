<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Coatcheck\Laravel\Tenancy\Tenant;

/**
 * Selects the buckets of a configured store for each call, and checks that they are this application's.
 * The check waits for the first call, because Laravel creates the store while it boots, and a refusal
 * then would also stop `artisan config:clear`.
 *
 * @internal
 */
final class BucketLocator
{
    /** The result of setPrefix(), which replaces the configured prefix. */
    private ?string $prefix = null;

    /** @var array<string, Buckets> those of $tenant, by their purpose */
    private array $buckets = [];

    private int $recheckAt = 0;

    /** @param Tenancy|null $tenancy null if the store follows no switch, and so keeps $tenant */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly StoreSettings $settings,
        private readonly KeyspaceClaims $claims,
        private Tenant $tenant,
        private readonly ?Tenancy $tenancy,
    ) {
    }

    public function followsTenants(): bool
    {
        return $this->tenancy !== null;
    }

    public function getPrefix(): string
    {
        return $this->prefix ?? $this->settings->findPrefix(($this->tenancy?->findTenant() ?? $this->tenant)->config);
    }

    public function setPrefix(string $prefix): void
    {
        $this->prefix = $prefix;
        $this->buckets = [];
    }

    /** @throws InvalidArgumentException if the application has no prefix, or that of a production site */
    public function locate(): Buckets
    {
        $tenant = $this->tenancy?->findTenant() ?? $this->tenant;
        if ($tenant !== $this->tenant) {
            $this->tenant = $tenant;
            $this->buckets = [];
        }
        if (\time() >= $this->recheckAt) {
            $this->checkKeyspaces();
        }
        return $this->buckets['tenant'] ??= $this->createBuckets($tenant, $this->prefix);
    }

    /**
     * Returns the buckets for what all tenants share, regardless of their switches and prefixes.
     *
     * @throws InvalidArgumentException see locate()
     */
    public function locateGlobal(): Buckets
    {
        $buckets = $this->locate();
        return $this->tenancy === null ? $buckets : $this->buckets['global'] ??= $this->createBuckets(new Tenant($this->tenancy->boot), null);
    }

    /**
     * @param array<mixed> $tags
     * @return Buckets|null the central application's, if one of the tags already separates the tenants
     *
     * @throws InvalidArgumentException see locate()
     */
    public function locateTagged(array $tags): ?Buckets
    {
        if (!$this->tenancy?->hasTenantsTag($tags)) {
            return null;
        }
        $this->locate();
        return $this->buckets['central'] ??= $this->createBuckets(new Tenant($this->tenant->config), $this->prefix);
    }

    private function checkKeyspaces(): void
    {
        RedisKeyspace::assertPrefixIsSet($this->tenant->config);
        foreach (array_unique($this->settings->findKeyspaces($this->tenant->config)) as $keyspace) {
            $this->claims->check($this->client, "cache keyspace \"$keyspace\"");
        }
        $this->recheckAt = time() + KeyspaceClaims::RECHECK_SECONDS;
    }

    private function createBuckets(Tenant $tenant, ?string $prefix): Buckets
    {
        [$values, $locks] = $this->settings->findKeyspaces($tenant->config, $prefix);
        return new Buckets($this->client, $values . $tenant->suffix(), $locks . $tenant->suffix(), $this->settings->isEvictable());
    }
}
