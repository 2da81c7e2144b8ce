<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests\Support;

use Coatcheck\Client\Client;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\WordPress\Connection;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Settings;
use PHPUnit\Framework\TestCase;

/**
 * Simulates separate requests to one WordPress installation, each with its own local cache.
 */
abstract class CacheTestCase extends TestCase
{
    protected string $prefix;
    protected string $stateDirectory;
    protected string $socket;
    protected bool $isGraceful = false;

    /** Long enough for the largest batches on a busy machine. Tests of timeouts lower it. */
    protected float $timeoutSeconds = 60.0;

    /** The transport of the most recently created cache. */
    protected CountingTransport $transport;

    protected function setUp(): void
    {
        $this->prefix = 'test-' . bin2hex(random_bytes(6));
        $this->stateDirectory = getenv('COATCHECK_TEST_DIR') . "/$this->prefix";
        mkdir($this->stateDirectory);
        $this->socket = Daemon::sharedSocket();
        $GLOBALS['doing_it_wrong'] = [];
    }

    /**
     * Returns the object cache of a new request.
     *
     * @param int|null $site the site ID on multisite, otherwise null
     */
    protected function request(?int $site = null): ObjectCache
    {
        $this->transport = new CountingTransport($this->client()->getTransport());
        $cache = new ObjectCache(new Connection($this->settings(), $this->transport), $site);
        $cache->add_global_groups(['users', 'site-options', 'global-group']);
        $cache->add_non_persistent_groups('counts');
        return $cache;
    }

    protected function settings(): Settings
    {
        return new Settings("$this->socket?timeout=$this->timeoutSeconds", $this->prefix, isGraceful: $this->isGraceful);
    }

    protected function client(): Client
    {
        return Client::connect($this->socket, ['timeout' => $this->timeoutSeconds]);
    }

    protected function bucketOf(string $group): KeyValueInterface
    {
        return $this->client()->bucket((new Connection($this->settings()))->bucketOf($group));
    }

    /**
     * Runs the callback with error_log redirected to a file.
     *
     * @return list<string> the logged lines
     */
    protected function captureLog(callable $callback): array
    {
        $file = "$this->stateDirectory/log";
        $previous = ini_set('error_log', $file);
        try {
            $callback();
        } finally {
            ini_set('error_log', (string) $previous);
        }
        return is_file($file) ? file($file, FILE_IGNORE_NEW_LINES) : [];
    }
}
