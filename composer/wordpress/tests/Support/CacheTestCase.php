<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests\Support;

use Coatcheck\Client\Client;
use Coatcheck\Tests\Packages\Daemon as TestDaemon;
use Coatcheck\WordPress\Daemon;
use Coatcheck\WordPress\MissedWrites;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Spaces;
use PHPUnit\Framework\TestCase;

/**
 * Creates caches as in separate PHP requests of one installation. Each has its own local copy.
 */
abstract class CacheTestCase extends TestCase
{
    protected string $prefix;
    protected string $stateDirectory;
    protected string $socket;
    protected float $timeoutSeconds = 5.0;

    /** The transport of the newest cache. */
    protected CountingTransport $transport;

    protected function setUp(): void
    {
        $this->prefix = 'test-' . bin2hex(random_bytes(6));
        $this->stateDirectory = getenv('COATCHECK_TEST_DIR') . "/$this->prefix";
        mkdir($this->stateDirectory);
        $this->socket = TestDaemon::sharedSocket();
        $GLOBALS['doing_it_wrong'] = [];
    }

    /**
     * Begins a request.
     *
     * @param int|null $site of a network; null for a single site
     */
    protected function request(?int $site = null): ObjectCache
    {
        $transport = $this->transport = new CountingTransport($this->client()->getTransport());
        $daemon = new Daemon(static fn () => $transport);
        $spaces = new Spaces($daemon, new MissedWrites([$this->stateDirectory], 'secret'), $this->prefix);
        $cache = new ObjectCache($spaces, $site);
        $cache->add_global_groups(['users', 'site-options', 'global-group']);
        $cache->add_non_persistent_groups('counts');
        return $cache;
    }

    protected function client(): Client
    {
        return Client::connect($this->socket, ['timeout' => $this->timeoutSeconds]);
    }

    /**
     * Runs the function and keeps its log lines out of the suite's output.
     *
     * @return list<string> the lines
     */
    protected function logged(callable $function): array
    {
        $file = "$this->stateDirectory/log";
        $before = ini_set('error_log', $file);
        try {
            $function();
        } finally {
            ini_set('error_log', (string) $before);
        }
        return is_file($file) ? file($file, FILE_IGNORE_NEW_LINES) : [];
    }
}
