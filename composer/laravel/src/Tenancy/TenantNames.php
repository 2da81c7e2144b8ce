<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Reason;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;

/**
 * Assigns the suffix that a tenant has in a keyspace, and records it in the daemon, so that no later change of
 * the configuration moves the tenant.
 *
 * The suffix is the tenant's identity. But release 0.2 named tenants after their switches, so one that existed
 * at the upgrade keeps that name, for as long as nobody else turns out to have had it too.
 *
 * @internal
 */
final class TenantNames
{
    private const BUCKET = 'laravel-tenants';
    private const MAX_NAME_BYTES = 64;

    /** @var array<string, string> the records that this process has read since the minute began */
    private array $recent = [];
    private int $minute = 0;

    /** Whether this Unix user may only use sessions, and so has no records. */
    private bool $isDenied = false;

    /** @param string $site tells the application from others that share the daemon */
    public function __construct(private readonly ClientInterface $client, private readonly string $site)
    {
    }

    /** @param list<string> $parts */
    public static function toSuffix(array $parts): string
    {
        $name = implode('|', $parts);
        return $name === '' ? '' : '|' . (strlen($name) > self::MAX_NAME_BYTES ? sha1($name) : $name);
    }

    /**
     * @param string $keyspace its kind and name, which the tenant's prefixes may have changed from $central
     * @param \Closure(): string $findFormerSuffix
     *
     * @throws CoatcheckException if a request fails
     */
    public function findSuffix(Tenant $tenant, string $keyspace, string $central, \Closure $findFormerSuffix): string
    {
        $suffix = self::toSuffix(["#$tenant->id"]);
        $key = 'suffix:' . sha1("$tenant->id\0$keyspace");
        $recorded = $this->read($key);
        if ($recorded !== null || $this->isDenied) {
            return $recorded ?? $suffix;
        }
        $former = $tenant->createdAt <= $this->findUpgradeTime() ? $findFormerSuffix() : null;
        $wasApart = $former !== null && ($former !== '' || $tenant->isNamedIn($keyspace, $central));
        if ($tenant->isSwitching) {
            return $wasApart ? $former : $suffix; // the former name may still be incomplete
        }
        return $this->record($key, $wasApart && $this->claim($keyspace . $former, $key) ? $former : $suffix);
    }

    /**
     * Gives a former name to the first who asks. If a second does, they have shared it, and both go without.
     *
     * @param string $claimant the key of a tenant's suffix, or "central"
     *
     * @throws CoatcheckException if a request fails
     */
    public function claim(string $name, string $claimant): bool
    {
        $key = 'owner:' . sha1($name);
        $owner = $this->record($key, $claimant);
        if ($owner !== $claimant && $owner !== 'central') {
            $this->client->bucket(self::BUCKET)->set($key, 'central');
            $this->client->bucket(self::BUCKET)->del($owner);
            $this->recent = [];
        }
        return $owner === $claimant;
    }

    /**
     * Empties what goes by a tenant's key alone, unless this very tenant has used it last.
     *
     * @throws CoatcheckException if a request fails
     */
    public function inherit(Tenant $tenant, string $name, \Closure $flush): void
    {
        $key = 'user:' . sha1($name);
        if ($this->read($key) === $tenant->id) {
            return;
        }
        $records = $this->client->bucket(self::BUCKET);
        $user = $records->get($key);
        if ($user === null ? $tenant->createdAt > $this->findUpgradeTime() : $user !== $tenant->id) {
            $flush();
        }
        $records->set($key, $this->recent[$key] = $tenant->id);
    }

    /**
     * Returns when the site first served a tenant with a release after 0.2, in Unix seconds.
     *
     * @throws CoatcheckException if a request fails
     */
    public function findUpgradeTime(): float
    {
        return (float) $this->record('since:' . sha1($this->site), sprintf('%.3F', microtime(true)));
    }

    private function read(string $key): ?string
    {
        if ($this->minute !== intdiv(time(), 60)) {
            [$this->minute, $this->recent] = [intdiv(time(), 60), []];
        }
        try {
            $value = $this->recent[$key] ?? ($this->isDenied ? null : $this->client->bucket(self::BUCKET)->get($key));
        } catch (RefusedException $e) {
            $this->isDenied = $e->getReason() === Reason::NOT_SITE_USER ? true : throw $e;
            return null;
        }
        return $value === null ? null : $this->recent[$key] = $value;
    }

    /** Returns the first value that any process has proposed. */
    private function record(string $key, string $value): string
    {
        try {
            return $this->read($key) ?? ($this->client->bucket(self::BUCKET)->setnx($key, $value) ? $value : $this->read($key) ?? $value);
        } catch (RefusedException $e) {
            return $this->isDenied || $e->getReason() === Reason::FULL ? $value : throw $e; // a full store keeps serving
        }
    }
}
