<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Keyspace;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;

/**
 * Keeps a copy of a site out of the live site's sessions, cache and locks. Production records the name
 * of its database for each keyspace, and another environment with a different database is refused.
 *
 * Production itself only logs a difference, because a restore or a blue/green deploy looks the same.
 *
 * @internal
 */
final class KeyspaceClaims
{
    public const RECHECK_SECONDS = 60;

    /** No store's flush reaches this bucket. */
    private const BUCKET = 'laravel-applications';
    private const TTL_SECONDS = 7 * 86_400;

    /** @var array<string, int> by the name of its marker file, when to check a keyspace again */
    private array $dueAt = [];

    private ?string $database = null;

    /** @param Config $boot the configuration before any tenant was current */
    public function __construct(private readonly Application $app, private readonly Config $boot)
    {
    }

    /**
     * Contacts the daemon about once a minute on each host.
     *
     * @param string $keyspace its kind and name
     * @param string $setting what selects the keyspace
     * @param bool $isSharable whether production sites may share it on purpose
     *
     * @throws InvalidArgumentException if this is not production, and the keyspace is that of another database
     */
    public function check(ClientInterface $client, string $keyspace, string $setting = 'COATCHECK_PREFIX', bool $isSharable = false): void
    {
        $environment = (string) ($this->boot->all()['app']['env'] ?? '');
        if ($environment === 'testing') {
            return;
        }
        // A SQLite file moves with each release.
        $database = $this->database ??= basename(Database::fromConnection($this->boot)->name);
        $marker = $this->app->storagePath() . '/framework/cache/coatcheck-' . md5("$keyspace\0$environment\0$database");
        if (!$this->isDue($marker)) {
            return;
        }
        try {
            $owner = self::exchangeRecord($client, sha1($keyspace), $environment === 'production' ? $database : null) ?? $database;
        } catch (RefusedException) {
            $owner = $database; // the store is full, or this Unix user may only use sessions
        } catch (CoatcheckException) {
            return; // the call that follows reports the outage
        }
        if ($owner !== $database) {
            $message = "coatcheck: a production site with the database \"$owner\" uses the $keyspace, and this one has "
                . "\"$database\". Give each application, including a staging copy, its own $setting";
            if ($environment !== 'production') {
                throw new InvalidArgumentException($message);
            }
        }
        $this->dueAt[$marker] = time() + self::RECHECK_SECONDS;
        @unlink($marker); // a command may have created it as another Unix user
        @touch($marker); // without it, the next request checks again
        if (isset($message) && !$isSharable) {
            $this->app->make('log')->error($message);
        }
    }

    private function isDue(string $marker): bool
    {
        if (time() >= ($this->dueAt[$marker] ?? 0)) {
            clearstatcache();
            $this->dueAt[$marker] = is_file($marker) ? min(time(), (int) filemtime($marker)) + self::RECHECK_SECONDS : 0;
        }
        return time() >= $this->dueAt[$marker];
    }

    /**
     * Writes only if it must, because that waits for the daemon's disk.
     *
     * @param string|null $database the name to record, or null to only read
     * @return string|null the name that was recorded before
     */
    private static function exchangeRecord(ClientInterface $client, string $key, ?string $database): ?string
    {
        $record = ['bucket' => self::BUCKET, 'key' => $key];
        [$recorded, $ttlMs] = $client->callAll([['kv.get', $record], ['kv.ttl', $record]]);
        if ($database !== null && ($recorded !== $database || $ttlMs < self::TTL_SECONDS * 1000 / 2)) {
            $client->bucket(self::BUCKET)->set($key, $database, self::TTL_SECONDS);
        }
        return $recorded;
    }
}
