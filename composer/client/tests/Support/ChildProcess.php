<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

/**
 * Runs a callback in a forked process. The child exits with SIGKILL so that it runs none of the
 * parent's destructors or shutdown functions.
 */
final class ChildProcess
{
    /** @param resource $pipe */
    private function __construct(private readonly int $pid, private $pipe)
    {
    }

    /**
     * @param callable(\Closure): mixed $callback receives a closure for messaging the parent;
     *     its return value or exception is sent last
     */
    public static function fork(callable $callback): self
    {
        TestEnvironment::requirePhpExtensions('pcntl', 'posix');
        [$parentPipe, $childPipe] = stream_socket_pair(STREAM_PF_UNIX, STREAM_SOCK_STREAM, STREAM_IPPROTO_IP);
        $pid = pcntl_fork();
        if ($pid !== 0) {
            fclose($childPipe);
            return new self($pid, $parentPipe);
        }
        fclose($parentPipe);
        $send = static fn (mixed $value) => fwrite($childPipe, json_encode($value) . "\n");
        try {
            $send($callback($send));
        } catch (\Throwable $exception) {
            $send($exception::class . ': ' . $exception->getMessage());
        } finally {
            posix_kill((int) getmypid(), SIGKILL); // even if the parent is gone and send() throws
        }
        exit(1);
    }

    /**
     * Runs a callback concurrently in several processes.
     *
     * @param callable(int): mixed $callback receives the zero-based process index
     * @return list<mixed> the results
     */
    public static function race(int $processes, callable $callback): array
    {
        $fork = static fn (int $number): self => self::fork(static fn () => $callback($number));
        return array_map(static fn (self $child) => $child->wait(), array_map($fork, range(0, $processes - 1)));
    }

    /** Blocks until the child sends a value, and returns it. */
    public function receive(): mixed
    {
        stream_set_timeout($this->pipe, 60);
        $line = fgets($this->pipe);
        if ($line === false) {
            throw new \RuntimeException('the child process exited or timed out without sending a value');
        }
        return json_decode($line, true, 64, JSON_THROW_ON_ERROR);
    }

    /** Reports whether the child is in an interruptible sleep, such as usleep() or a socket read. */
    public function isSleeping(): bool
    {
        return str_contains((string) file_get_contents("/proc/$this->pid/stat"), ') S ');
    }

    public function kill(): void
    {
        posix_kill($this->pid, SIGKILL);
        $this->awaitExit();
    }

    /** Waits for the child to finish and returns its result. */
    public function wait(): mixed
    {
        $result = $this->receive();
        $this->awaitExit();
        return $result;
    }

    public function awaitExit(): void
    {
        pcntl_waitpid($this->pid, $status);
    }
}
