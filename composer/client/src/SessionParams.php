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
    /** The same rule as in the daemon and in PHP's files handler. */
    public static function isValidId(#[\SensitiveParameter] string $id): bool
    {
        return preg_match('/^[A-Za-z0-9,-]{1,256}$/D', $id) === 1;
    }

    /** @return array<string, int|string> */
    public static function identify(string $id, string $prefix, string $token = '', int $copy = 0): array
    {
        return ['id' => $id]
            + ($prefix === '' ? [] : ['prefix' => $prefix])
            + ($token === '' ? [] : ['token' => $token])
            + ($copy === 0 ? [] : ['copy' => $copy]);
    }

    /**
     * @param array<string, int|string> $session from identify()
     * @param string|null $data null to refresh only the TTL
     * @param string|null $label null to leave the label as is
     * @return array<string, mixed>
     */
    public static function commit(array $session, int $fencingToken, int $ttlMs, ?string $data, ?string $label, bool $release): array
    {
        return $session + ['fencing_token' => $fencingToken, 'ttl_ms' => $ttlMs]
            + ($data === null ? ['touch' => true] : ['data' => $data])
            + ($release && isset($session['token']) ? ['release' => true] : [])
            + ($label === null ? [] : ['label' => $label]);
    }
}
