<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Reason;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;
use Illuminate\Database\Eloquent\Model;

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

    /**
     * @param string $site tells the application from others that share the daemon
     * @param \Closure(string): void $warn
     */
    public function __construct(private readonly ClientInterface $client, private readonly string $site, private readonly \Closure $warn)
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
        ['id' => $id, 'predatesUpgrade' => $predatesUpgrade] = $this->identify($tenant);
        $suffix = self::toSuffix(["#$id"]);
        $key = 'suffix:' . sha1("$id\0$keyspace");
        $recorded = $this->read($key);
        if ($recorded !== null || $this->isDenied) {
            return $recorded ?? $suffix;
        }
        $former = $predatesUpgrade ? $findFormerSuffix() : null;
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
        ['id' => $id, 'predatesUpgrade' => $predatesUpgrade] = $this->identify($tenant);
        if ($this->read($key) === $id) {
            return;
        }
        $records = $this->client->bucket(self::BUCKET);
        $user = $records->get($key);
        if ($user === null ? !$predatesUpgrade : $user !== $id) {
            $flush();
        }
        $records->set($key, $this->recent[$key] = $id);
    }

    /**
     * Returns who a tenant is, even if its creation time was edited. A time after that of the latest tenant with
     * its key is a successor's. An earlier one is a backfill, unless a model was created with it. Each time keeps its identity.
     *
     * @return array{id: string, createdBy: int, predatesUpgrade: bool}
     *
     * @throws CoatcheckException if a request fails
     */
    public function identify(Tenant $tenant): array
    {
        $recorded = $this->read($this->nameIdentity($tenant->id));
        if ($recorded !== null) {
            return json_decode($recorded, true);
        }
        $latestKey = 'latest:' . sha1("$this->site\0$tenant->key");
        unset($this->recent[$latestKey]); // a successor must not be compared with the tenant before last
        if ($tenant->source instanceof Model) {
            $this->record($this->nameTable($tenant->source), '');
        }
        $isNew = $this->read('new:' . $this->nameIdentity($tenant->id)) !== null;
        $own = ['id' => $tenant->id, 'createdBy' => min($tenant->createdAt ?: time(), time())];
        $first = $own + ['predatesUpgrade' => $tenant->createdAt <= $this->findUpgradeTime() && !$isNew];
        $identity = json_decode($this->record($latestKey, json_encode($first)), true);
        $isBackfill = !$isNew && $tenant->createdAt !== 0 && $tenant->createdAt < $identity['createdBy'];
        if ($identity['id'] !== $tenant->id && !$isBackfill) {
            $identity = $own + ['predatesUpgrade' => false];
            rescue(fn () => $this->client->bucket(self::BUCKET)->set($latestKey, json_encode($identity)), report: false); // a full store keeps serving
            ($this->warn)('coatcheck: tenant ' . json_encode($tenant->key) . " has another created_at than before, so it is taken for a deleted one's "
                . 'successor, and starts without sessions, cache and locks. If it is the same tenant, restore the date, and edit it through the model');
        }
        return json_decode($this->record($this->nameIdentity($tenant->id), json_encode($identity)), true);
    }

    /**
     * Notes a creation time that the application is about to save. An edited tenant keeps its identity, and a new one gets its own.
     *
     * @throws CoatcheckException if a request fails
     */
    public function followSave(Model $model): void
    {
        if ($this->read($this->nameTable($model)) === null) {
            return; // no tenant has come from this table
        }
        $key = $this->nameIdentity((new Tenant($model, false))->id);
        if ($model->exists) {
            $before = new Tenant((clone $model)->setRawAttributes($model->getRawOriginal()), false);
            $this->record($key, json_encode($this->identify($before)));
        } elseif (!$model->newModelQuery()->whereKey($model->getKey())->toBase()->useWritePdo()->exists()) { // a duplicate will fail
            $this->record("new:$key", '');
        }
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

    private function nameIdentity(string $id): string
    {
        return 'identity:' . sha1("$this->site\0$id");
    }

    private function nameTable(Model $model): string
    {
        return 'table:' . sha1("$this->site\0{$model->getTable()}");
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
