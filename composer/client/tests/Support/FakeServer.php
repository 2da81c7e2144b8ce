<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use Coatcheck\Client\Codec\Decoder;
use Coatcheck\Client\Codec\Encoder;

/**
 * A scripted server that runs in a child process and serves one connection at a time.
 */
final class FakeServer
{
    private readonly ChildProcess $child;

    /**
     * @param callable(resource, int): ?string $serve receives each connection and its index after
     *     the handshake. It returns null to disconnect immediately, or bytes to send before waiting
     *     for the client's next byte or disconnect
     */
    public function __construct(public readonly string $socket, callable $serve, bool $autoHandshake = true, mixed $maxFrame = 65536)
    {
        $server = stream_socket_server("unix://$socket", $errno, $errorMessage);
        if ($server === false) {
            throw new \RuntimeException("listen on $socket: $errorMessage");
        }
        $this->child = ChildProcess::fork(static function () use ($server, $serve, $autoHandshake, $maxFrame): void {
            for ($count = 0; true; $count++) {
                $connection = stream_socket_accept($server, 60);
                if ($autoHandshake) {
                    fwrite($connection, self::readHello($connection, $maxFrame));
                }
                $bytes = $serve($connection, $count);
                if ($bytes !== null) {
                    @fwrite($connection, $bytes); // the client may be gone
                    fread($connection, 1);
                }
                fclose($connection);
            }
        });
        fclose($server);
    }

    public function __destruct()
    {
        $this->child->kill();
        @unlink($this->socket);
    }

    /**
     * Reads the next request and returns its ID, or 0 for a notification.
     *
     * @param resource $connection
     */
    public static function readId($connection): int
    {
        $length = unpack('N', self::readExactly($connection, 4))[1];
        [$type, $id] = (new Decoder())->decode(self::readExactly($connection, $length));
        return $type === 0 ? $id : 0;
    }

    /**
     * Reads the hello request and returns the encoded response.
     *
     * @param resource $connection
     */
    public static function readHello($connection, mixed $maxFrame = 65536): string
    {
        return self::encodeResponse(self::readId($connection), ['version' => 1, 'server' => 'bad', 'max_frame' => $maxFrame]);
    }

    public static function encodeResponse(int $id, mixed $result): string
    {
        return self::encodeFrame(Encoder::encode([1, $id, null, $result]));
    }

    public static function encodeFrame(string $body): string
    {
        return pack('N', strlen($body)) . $body;
    }

    /** @param resource $connection */
    private static function readExactly($connection, int $length): string
    {
        $bytes = '';
        while (strlen($bytes) < $length) {
            $part = fread($connection, $length - strlen($bytes));
            if ($part === false || $part === '') {
                throw new \RuntimeException('the client has disconnected');
            }
            $bytes .= $part;
        }
        return $bytes;
    }
}
