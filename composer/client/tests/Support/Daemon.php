<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use Coatcheck\Client\Client;

/**
 * A daemon that a test can kill, pause and restart. Persistence requires COATCHECK_DATA.
 */
final class Daemon
{
    /** Shorter than the 30 s lease, so that lease expiry cannot mask a leaked lock. */
    private const TIMEOUT_SECONDS = 20.0;

    public readonly string $socket;

    private ServerProcess $process;

    /** @param array<string, string> $settings COATCHECK_* environment variables */
    private function __construct(private readonly string $directory, private readonly array $settings)
    {
        $this->socket = "$directory/coatcheck.sock";
    }

    /** @param array<string, string> $settings such as ['COATCHECK_LIMITS_MAX_FRAME' => '65536'] */
    public static function start(array $settings = []): self
    {
        $directory = self::requireEnv('COATCHECK_TEST_DIR') . '/daemon-' . bin2hex(random_bytes(4));
        mkdir($directory);
        $daemon = new self($directory, $settings);
        $daemon->restart();
        return $daemon;
    }

    /** Starts a daemon whose memory overflow() exceeds several times. */
    public static function startSmall(): self
    {
        return self::start(['COATCHECK_MEMORY_LIMIT' => '4MiB']);
    }

    /**
     * Writes 48 MiB of incompressible values. Eviction samples its victims, so an old value is only
     * certain enough to go after the memory has been replaced many times.
     *
     * @param (callable(string, string): mixed)|null $write takes a key and a value, and must not
     *     return false; by default it writes cache entries to a bucket of their own
     */
    public function overflow(?callable $write = null): void
    {
        $write ??= Client::connect($this->socket)->bucket('overflow')->withEvictableWrites()->set(...);
        for ($i = 0; $i < 6144; $i++) {
            if ($write("overflow$i", random_bytes(8192)) === false) {
                throw new \RuntimeException("write $i failed");
            }
        }
    }

    /** The socket of the daemon that the whole suite shares. */
    public static function sharedSocket(): string
    {
        return self::requireEnv('COATCHECK_TEST_SOCKET');
    }

    public function restart(): void
    {
        $this->process = new ServerProcess(
            [
                self::requireEnv('COATCHECK_TEST_DAEMON'), 'serve', '--socket', $this->socket,
                '--data', $this->settings['COATCHECK_DATA'] ?? '',
                '--admin', "unix:$this->directory/admin.sock", '--log-level', 'warn',
            ],
            $this->settings,
            "$this->directory/log",
        );
        self::eventually('the daemon has started', $this->hasStarted(...));
    }

    /**
     * A daemon answers pings during startup, while it still rejects other requests. Readiness would
     * be too strict, because a cluster's nodes are not ready until the bootstrap.
     */
    private function hasStarted(): bool
    {
        $response = $this->tryAdminGet('/readyz');
        return $response !== null && !str_contains($response, 'the daemon is starting');
    }

    /** Returns the response of the /metrics endpoint. */
    public function metrics(): string
    {
        return $this->tryAdminGet('/metrics') ?? throw new \RuntimeException('the admin endpoint did not respond');
    }

    /** Returns the raw HTTP response, or null if there is none. */
    private function tryAdminGet(string $path): ?string
    {
        $connection = @stream_socket_client("unix://$this->directory/admin.sock");
        if ($connection === false) {
            return null;
        }
        fwrite($connection, "GET $path HTTP/1.0\r\n\r\n");
        return stream_get_contents($connection) ?: null;
    }

    public function pid(): int
    {
        return $this->process->pid;
    }

    /** Simulates a crash, which leaves the socket file behind. */
    public function kill(): void
    {
        $this->process->terminate('KILL');
    }

    /** Shuts down gracefully. */
    public function stop(): void
    {
        $this->process->terminate('TERM');
    }

    /** Suspends the process until resume() is called. */
    public function pause(): void
    {
        $this->process->signal('STOP');
        self::eventually('the daemon has stopped', function (): bool {
            foreach (glob("/proc/{$this->pid()}/task/*/stat") as $stat) {
                if (!str_contains((string) @file_get_contents($stat), ') T ')) {
                    return false;
                }
            }
            return true;
        });
    }

    /** Returns once the daemon responds, because a client that has timed out waits only 100 ms for that. */
    public function resume(): void
    {
        $this->process->signal('CONT');
        $this->metrics();
    }

    /**
     * Polls until the condition holds.
     *
     * @throws \RuntimeException on timeout
     */
    public static function eventually(string $description, callable $condition): void
    {
        $deadline = microtime(true) + self::TIMEOUT_SECONDS;
        while (!$condition()) {
            if (microtime(true) > $deadline) {
                throw new \RuntimeException("timed out waiting until $description");
            }
            usleep(2_000);
        }
    }

    private static function requireEnv(string $variable): string
    {
        $value = getenv($variable);
        return is_string($value) && $value !== ''
            ? $value
            : throw new \RuntimeException("$variable is not set; call TestEnvironment::setUp() first");
    }
}
