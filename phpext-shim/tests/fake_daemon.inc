<?php
/*
 * A scriptable daemon for injecting faults and recording requests. It runs in a child process. The
 * handler receives every request except hello as [0, id, method, params], and returns the bytes to
 * send, "" to send nothing, or null to disconnect.
 */

require_once __DIR__ . '/support.inc';

final class FakeDaemon
{
    public const HELLO = ['version' => 1, 'server' => 'fake', 'max_frame' => 16777216];

    public readonly string $socket;
    private string $record;
    private int $pid;

    /** @param array|Closure $hello the handshake result; a closure may return null to disconnect */
    public function __construct(callable $handler, private array|Closure $hello = self::HELLO)
    {
        static $count = 0;
        $this->socket = temp_dir() . '/fake-' . ++$count . '.sock';
        $this->record = $this->socket . '.record';
        touch($this->record);
        $server = stream_socket_server("unix://$this->socket", $code, $message);
        $this->pid = fork_child(fn () => $this->serve($server, $handler));
        fclose($server);
        register_cleanup(fn () => $this->kill());
        ini_set('coatcheck.socket', $this->socket);
    }

    public static function result(array $request, mixed $result): string
    {
        return Wire::frame([1, $request[1], null, $result]);
    }

    public static function error(array $request, string $code, string $message, array $details = []): string
    {
        $body = "\x94\x01" . Wire::pack($request[1]) . "\x93" . Wire::pack($code) .
            Wire::pack($message) . ($details === [] ? "\x80" : Wire::pack($details)) . "\xc0";
        return pack('N', strlen($body)) . $body;
    }

    /** Responds like a healthy daemon with an empty store. */
    public static function session(array $request): string
    {
        return self::result($request, match ($request[2]) {
            'session.open' => ['data' => new Bin(''), 'found' => false, 'fencing_token' => 7, 'locked' => isset($request[3]['token']), 'waited_ms' => 0],
            'session.commit' => ['stored' => true, 'released' => true],
            'session.exists' => false,
            default => true,
        });
    }

    public function kill(): void
    {
        if ($this->pid > 0) {
            posix_kill($this->pid, SIGKILL);
            pcntl_waitpid($this->pid, $status);
            $this->pid = 0;
        }
    }

    /** Waits until all connections are closed. */
    public function awaitClose(): self
    {
        $is_closed = function (): bool {
            $count = array_count_values($this->methods());
            return ($count['close'] ?? 0) === ($count['connect'] ?? 0);
        };
        wait_until($is_closed, fn () => 'the last connection to close after ' . implode(' ', $this->methods()));
        return $this;
    }

    /** Returns the received messages, interleaved with "connect" and "close" events. */
    public function messages(): array
    {
        return array_map(fn ($line) => unserialize(base64_decode($line)), file($this->record, FILE_IGNORE_NEW_LINES));
    }

    /** Like messages(), but with method names only. */
    public function methods(): array
    {
        return array_map(
            fn ($message) => is_string($message) ? $message : $message[$message[0] === 2 ? 1 : 2],
            $this->messages()
        );
    }

    /** Returns the raw frames, including length prefixes, with hello first. */
    public function frames(): array
    {
        $hex = file($this->record . '.frames', FILE_IGNORE_NEW_LINES);
        $frames = array_map(hex2bin(...), $hex);
        usort($frames, fn ($a, $b) => str_contains($b, 'hello') <=> str_contains($a, 'hello'));
        return $frames;
    }

    /** Returns the parameters of every request for $method. */
    public function params(string $method): array
    {
        $requests = array_filter($this->messages(), fn ($message) => is_array($message) && $message[2] === $method);
        return array_column($requests, 3);
    }

    private function recordMessage(mixed $message): void
    {
        file_put_contents($this->record, base64_encode(serialize($message)) . "\n", FILE_APPEND);
    }

    private function serve($server, callable $handler): void
    {
        $clients = [];
        while (true) {
            $ready = [$server, ...$clients];
            $none = null;
            stream_select($ready, $none, $none, null);
            foreach ($ready as $stream) {
                if ($stream === $server) {
                    $clients[] = stream_socket_accept($server);
                    $this->recordMessage('connect');
                } elseif (!$this->handleRequests($stream, $handler)) {
                    fclose($stream);
                    $clients = array_filter($clients, is_resource(...));
                    $this->recordMessage('close');
                }
            }
        }
    }

    /** Returns false if the connection should be closed. */
    private function handleRequests($stream, callable $handler): bool
    {
        do {
            $frame = Wire::readFrame($stream);
            if ($frame === null) {
                return false;
            }
            file_put_contents("$this->record.frames", bin2hex(pack('N', strlen($frame)) . $frame) . "\n", FILE_APPEND);
            $message = Wire::unpack($frame);
            $this->recordMessage($message);
            if ($message[0] === 2) {
                continue;
            }
            if ($message[2] === 'hello') {
                $hello = $this->hello instanceof Closure ? ($this->hello)() : $this->hello;
                $bytes = $hello === null ? null : self::result($message, $hello);
            } else {
                $bytes = $handler($message);
            }
            if ($bytes === null) {
                return false;
            }
            @fwrite($stream, $bytes);
        } while (stream_get_meta_data($stream)['unread_bytes'] > 0);
        return true;
    }
}
