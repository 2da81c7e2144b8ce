<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Keyspace;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Process;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Session\RequestTracker;
use Coatcheck\RefusedException;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;

/**
 * Keeps a copy of a site out of the live site's sessions, cache and locks. Production's pages claim each keyspace
 * that they use, and any other environment is refused there. A command claims nothing, because it may have run
 * as production by mistake.
 *
 * Two production sites with different databases only log that, because a restore or a blue/green deploy looks the same.
 *
 * @internal
 */
final class KeyspaceClaims
{
    public const RECHECK_SECONDS = 60;

    /** No store's flush reaches this bucket. For each keyspace it has a claim, and the name of the database. */
    private const BUCKET = 'laravel-applications';
    private const TTL_SECONDS = 7 * 86_400;

    /** @var array<string, int> by the name of its marker file, when to check a keyspace again */
    private array $dueAt = [];

    private bool $isDropping = false;

    /** @param Config $boot the configuration before any tenant was current */
    public function __construct(private readonly Application $app, private readonly Config $boot, private readonly RequestTracker $tracker)
    {
    }

    /** Makes check() delete the claims from now on. */
    public function startDropping(): void
    {
        $this->isDropping = true;
    }

    /**
     * Contacts the daemon about once a minute on each host.
     *
     * @param string $keyspace its kind and name
     * @param bool $isNamed whether COATCHECK_SESSION_PREFIX selects it, which production sites may share on purpose
     *
     * @throws InvalidArgumentException if this is not production, and the keyspace is a production site's
     */
    public function check(ClientInterface $client, string $keyspace, bool $isNamed = false): void
    {
        $environment = strtolower(trim((string) (($this->boot->all()['coatcheck']['env'] ?? null) ?: $this->boot->all()['app']['env'] ?? '')));
        $isPage = $this->tracker->isHandlingRequest();
        $storage = $this->app->storagePath();
        $marker = '/coatcheck-' . md5("$keyspace\0$environment\0$isPage\0$storage");
        if ($this->isDropping) {
            $client->bucket(self::BUCKET)->del(sha1($keyspace), sha1("claim:$keyspace"));
            return;
        }
        $isTest = $environment === 'testing' && Process::isCli() && !isset($_SERVER['LARAVEL_OCTANE']);
        if ($isTest || time() < ($this->dueAt[$marker] ?? 0)) {
            return;
        }
        // php-fpm's workers remember nothing between pages, except in files.
        $files = $isPage ? ["$storage/framework/cache$marker", sys_get_temp_dir() . $marker] : [];
        clearstatcache();
        foreach ($files as $file) {
            $checkedAt = @is_file($file) ? (int) filemtime($file) : 0;
            if (abs(time() - $checkedAt) < self::RECHECK_SECONDS) {
                $this->dueAt[$marker] = $checkedAt + self::RECHECK_SECONDS;
                return;
            }
        }
        try {
            $this->exchangeRecords($client, $keyspace, $isNamed, $environment);
        } catch (RefusedException) {
            // The store is full, or this Unix user may only use sessions.
        } catch (CoatcheckException) {
            return; // the call that follows reports the outage
        }
        $this->dueAt[$marker] = time() + self::RECHECK_SECONDS;
        foreach ($files as $file) {
            @unlink($file); // another Unix user may have created it
            if (!@is_link($file) && @touch($file)) {
                return;
            }
        }
    }

    /** Writes only if it must, because that waits for the daemon's disk. */
    private function exchangeRecords(ClientInterface $client, string $keyspace, bool $isNamed, string $environment): void
    {
        $database = basename(Database::fromConnection($this->boot)->name); // a SQLite file moves with each release
        $records = $client->bucket(self::BUCKET);
        [$owner, $ttlMs] = $records->callAll([['kv.get', ['key' => sha1($keyspace)]], ['kv.ttl', ['key' => sha1("claim:$keyspace")]]]);
        $hasOtherOwner = $owner !== null && $owner !== $database; // release 0.2 records nothing else, and also for a command
        $advice = 'Give each application, including a staging copy, its own COATCHECK_' . ($isNamed ? 'SESSION_PREFIX' : 'PREFIX');
        if ($environment !== 'production' && ($ttlMs > 0 || $hasOtherOwner)) {
            throw new InvalidArgumentException("coatcheck: the environment is \"$environment\", but a production site uses the $keyspace. $advice. "
                . 'If this is a part of that site, set COATCHECK_ENV=production. If that site is gone, run php artisan coatcheck:unclaim');
        }
        $mustClaim = $environment === 'production' && ($owner !== $database || $ttlMs < self::TTL_SECONDS * 1000 / 2);
        if ($mustClaim && $this->tracker->isHandlingRequest()) {
            $records->mset([sha1($keyspace) => $database, sha1("claim:$keyspace") => ''], self::TTL_SECONDS);
        }
        if ($hasOtherOwner && !$isNamed) {
            $this->app->make('log')->error("coatcheck: a production site with the database \"$owner\" uses the $keyspace, and this one has \"$database\". $advice");
        }
    }
}
