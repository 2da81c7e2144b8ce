<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

/**
 * A cluster of three servers on loopback addresses.
 */
final class Cluster
{
    /** @var array<string, Daemon> by name */
    private array $servers = [];

    /** @var list<string> */
    private array $peerAddresses = [];

    private readonly string $secretFile;

    /** @param int $firstHost the last byte of the first address, which keeps the clusters of a process apart */
    public function __construct(string $directory, int $firstHost = 1)
    {
        $this->secretFile = "$directory/cluster.secret";
        file_put_contents($this->secretFile, bin2hex(random_bytes(32)));
        chmod($this->secretFile, 0600);
        $network = sprintf('127.%d.%d', 128 + (getmypid() >> 8) % 64, getmypid() % 256);
        foreach (range($firstHost, $firstHost + 2) as $n) {
            $this->peerAddresses[] = "$network.$n:7947";
            $this->servers["server$n"] = Daemon::start([
                'COATCHECK_DATA' => "$directory/server$n",
                'COATCHECK_CLUSTER_ROLE' => 'server',
                'COATCHECK_CLUSTER_PROBATION' => '500ms',
                'COATCHECK_CLUSTER_NAME' => "server$n",
                'COATCHECK_CLUSTER_SECRET_FILE' => $this->secretFile,
                'COATCHECK_CLUSTER_BIND' => "$network.$n:7946",
                'COATCHECK_CLUSTER_ADVERTISE' => "$network.$n:7946",
                'COATCHECK_CLUSTER_PEER_BIND' => "$network.$n:7947",
                'COATCHECK_CLUSTER_JOIN' => "$network.$firstHost:7946",
            ]);
        }
    }

    /**
     * Starts an agent, bootstraps the cluster through it if necessary, and waits until it is ready.
     *
     * @throws \RuntimeException if the bootstrap fails
     */
    public function startAgent(): Daemon
    {
        $agent = Daemon::start([
            'COATCHECK_CLUSTER_ROLE' => 'agent',
            'COATCHECK_CLUSTER_SECRET_FILE' => $this->secretFile,
            'COATCHECK_CLUSTER_SERVERS' => implode(',', $this->peerAddresses),
        ]);
        $command = [
            getenv('COATCHECK_TEST_DAEMON'), 'cluster', 'bootstrap', ...array_keys($this->servers),
            '--wait', '1m', '--socket', $agent->socket,
        ];
        exec(implode(' ', array_map('escapeshellarg', $command)) . ' 2>&1', $output, $status);
        if ($status !== 0) {
            throw new \RuntimeException('failed to bootstrap the cluster: ' . implode("\n", $output));
        }
        return $agent;
    }

    /** Suspends all servers until resume() is called. */
    public function pause(): void
    {
        foreach ($this->servers as $server) {
            $server->pause();
        }
    }

    public function resume(): void
    {
        foreach ($this->servers as $server) {
            $server->resume();
        }
    }

    public function kill(): void
    {
        foreach ($this->servers as $server) {
            $server->kill();
        }
    }
}
