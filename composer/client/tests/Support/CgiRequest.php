<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

/**
 * An asynchronous request in its own php-cgi process.
 */
final class CgiRequest
{
    private const TIMEOUT_SECONDS = 30;
    private const SIGKILL = 9; // PHP defines it only with pcntl

    /** @var resource|null */
    private $process;
    private string $output = '';

    /** @param resource $pipe */
    private function __construct($process, private $pipe)
    {
        $this->process = $process;
        stream_set_timeout($pipe, self::TIMEOUT_SECONDS);
    }

    /**
     * Starts the request without waiting for the response.
     *
     * @param array<string, string> $query
     * @param array<string, string> $environment
     * @param array<string, string> $ini
     */
    public static function start(
        string $script,
        array $query = [],
        string $cookie = '',
        array $environment = [],
        array $ini = [],
    ): self {
        $ini += ['opcache.enable' => '0']; // it would optimize every file for a single use
        $process = proc_open(
            ['php-cgi', ...Ini::options($ini)],
            [['file', '/dev/null', 'r'], ['pipe', 'w'], ['file', '/dev/null', 'w']],
            $pipes,
            null,
            $environment + [
                'PATH' => (string) getenv('PATH'),
                'REDIRECT_STATUS' => '200',
                'REQUEST_METHOD' => 'GET',
                'SCRIPT_FILENAME' => $script,
                'QUERY_STRING' => http_build_query($query),
                'HTTP_COOKIE' => $cookie,
            ],
        );
        return new self($process, $pipes[1]);
    }

    /** Blocks until the output contains $text. */
    public function awaitOutput(string $text): void
    {
        while (!str_contains($this->output, $text)) {
            if (!$this->readSome()) {
                throw new \RuntimeException("expected \"$text\" in the output:\n$this->output");
            }
        }
    }

    /** Waits for the request to finish and returns its headers and body. */
    public function wait(): string
    {
        while ($this->process !== null && $this->readSome()) {
            continue;
        }
        if ($this->process !== null) {
            proc_close($this->process);
            $this->process = null;
        }
        return $this->output;
    }

    /** Waits for the request to finish and returns its body. */
    public function body(): string
    {
        return explode("\r\n\r\n", $this->wait(), 2)[1] ?? '';
    }

    public function kill(): void
    {
        proc_terminate($this->process, self::SIGKILL);
        $this->wait();
    }

    public function __destruct()
    {
        if ($this->process !== null) {
            proc_terminate($this->process, self::SIGKILL);
            proc_close($this->process);
        }
    }

    private function readSome(): bool
    {
        $bytes = fread($this->pipe, 65536);
        $this->output .= (string) $bytes;
        return (string) $bytes !== '';
    }
}
