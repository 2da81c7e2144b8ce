<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Exception\InvalidArgumentException;
use Coatcheck\Client\Exception\RequestFailed;

/**
 * Sends requests to the daemon at one socket. docs/reference/protocol.md has the methods and their
 * parameters.
 *
 * A transport waits for an answer up to its time limit. If the request itself asks the daemon to
 * wait (`wait_ms` of session.open and lock.acquire, `timeout_ms` of kv.wait), that time is added.
 */
interface Transport
{
    /**
     * Sends one request.
     *
     * @param array<string, mixed> $params
     *
     * @throws RequestFailed when there is no result; each kind of failure has its own class
     * @throws InvalidArgumentException when $params contain a value that cannot be sent
     */
    public function call(string $method, array $params = []): mixed;

    /**
     * Sends several requests in one round trip. The answers have the keys of the calls. If the
     * daemon answers a call with an error, the answer is a RequestFailed.
     *
     * @param array<array-key, array{0: string, 1?: array<string, mixed>}> $calls each [method,
     *     params]
     * @return array<array-key, mixed>
     *
     * @throws RequestFailed when the daemon could not be asked
     * @throws InvalidArgumentException when a call contains a value that cannot be sent
     */
    public function pipeline(array $calls): array;

    /** The path of the daemon's socket. */
    public function socket(): string;
}
