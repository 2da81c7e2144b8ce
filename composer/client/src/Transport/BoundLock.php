<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

/**
 * A bound lock, as described by the parameters of a request for it.
 *
 * @internal
 */
final class BoundLock
{
    public readonly bool $isWorkerScoped;

    /** The coroutine that sent the request, or Coroutine::NONE. */
    public readonly int $coroutineId;

    /** @var array<int, true> the object IDs of the connections that it may be bound to */
    public array $connectionIds = [];

    /** @var array<string, mixed> a name and its bucket, or a session ID and its prefix */
    private readonly array $identity;
    private readonly mixed $token;
    private readonly bool $isShared;

    /** @param array<string, mixed> $params */
    public function __construct(array $params)
    {
        [$key, $keyspace] = isset($params['name']) ? ['name', 'bucket'] : ['id', 'prefix'];
        $this->identity = [$key => $params[$key] ?? '', $keyspace => $params[$keyspace] ?? ''];
        $this->token = $params['token'] ?? null; // a read-only open has none
        $this->isShared = ($params['shared'] ?? false) === true || ($params['slots'] ?? 0) > 0;
        $this->isWorkerScoped = ($params['worker'] ?? false) === true;
        $this->coroutineId = Coroutine::id();
    }

    public function excludes(self $other): bool
    {
        $areBothShared = $this->isShared && $other->isShared;
        return $this->identity === $other->identity && $this->token !== $other->token && !$areBothShared;
    }

    /** Returns the notification that releases the lock. */
    public function encodeRelease(): string
    {
        $method = isset($this->identity['name']) ? 'lock.release' : 'session.release';
        return RequestBatch::encodeNotification($method, $this->identity + ['token' => $this->token]);
    }
}
