<?php

declare(strict_types=1);

namespace Outcomes;

/**
 * A site's own session handler, which does not lock. It uses the same keys as phpredis.
 */
final class RedisHandler implements \SessionHandlerInterface, \SessionUpdateTimestampHandlerInterface
{
    private const PREFIX = 'PHPREDIS_SESSION:';
    private const TTL_SECONDS = 1440;

    private \Redis $redis;

    public function open(string $path, string $name): bool
    {
        $this->redis = new \Redis();
        return $this->redis->connect(getenv('REDIS_SOCKET'));
    }

    public function close(): bool
    {
        return true;
    }

    public function validateId(string $id): bool
    {
        return $this->redis->exists(self::PREFIX . $id) === 1;
    }

    public function read(string $id): string
    {
        return (string) $this->redis->get(self::PREFIX . $id);
    }

    public function write(string $id, string $data): bool
    {
        return $this->redis->setex(self::PREFIX . $id, self::TTL_SECONDS, $data);
    }

    public function updateTimestamp(string $id, string $data): bool
    {
        $this->redis->expire(self::PREFIX . $id, self::TTL_SECONDS);
        return true;
    }

    public function destroy(string $id): bool
    {
        return $this->redis->del(self::PREFIX . $id) !== false;
    }

    public function gc(int $max_lifetime): int
    {
        return 0;
    }
}
