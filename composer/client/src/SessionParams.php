<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Builds the parameters of the session methods.
 *
 * @internal
 */
final class SessionParams
{
    /** @return array<string, string> */
    public static function identify(string $id, string $prefix, string $token = ''): array
    {
        return ['id' => $id]
            + ($prefix === '' ? [] : ['prefix' => $prefix])
            + ($token === '' ? [] : ['token' => $token]);
    }

    /**
     * Returns the parameters that session.commit and session.regenerate have in common.
     *
     * @return array<string, int|string>
     */
    public static function fencedWrite(string $id, string $prefix, string $token, int $fencingToken, int $ttlMs): array
    {
        return self::identify($id, $prefix, $token) + ['fencing_token' => $fencingToken, 'ttl_ms' => $ttlMs];
    }

    /**
     * @param array<string, int|string> $write from fencedWrite()
     * @param string|null $data null to refresh only the TTL
     * @param string|null $label null to leave the label as is
     * @return array<string, mixed>
     */
    public static function commit(array $write, ?string $data, ?string $label, bool $release): array
    {
        return $write
            + ($data === null ? ['touch' => true] : ['data' => $data])
            + ($release && isset($write['token']) ? ['release' => true] : [])
            + ($label === null ? [] : ['label' => $label]);
    }
}
