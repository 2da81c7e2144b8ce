<?php

declare(strict_types=1);

namespace Coatcheck\Client\Testing;

/**
 * Rejects the kv.* and lock.* requests that the daemon would reject as invalid.
 *
 * @internal
 */
final class Parameters
{
    /** The required and the optional parameters of each method. All of them accept a bucket. */
    private const METHODS = [
        'kv.get' => [['key'], []],
        'kv.mget' => [['keys'], []],
        'kv.set' => [['key', 'value'], ['ttl_ms', 'nx', 'xx', 'ifeq', 'keepttl', 'get', 'evictable', 'evict_last', 'bookkeeping']],
        'kv.mset' => [['keys', 'values'], ['ttl_ms', 'evictable', 'evict_last']],
        'kv.setnx' => [['key', 'value'], ['ttl_ms', 'evictable']],
        'kv.mdel' => [['keys'], []],
        'kv.del' => [[], ['key', 'keys']],
        'kv.del_if_eq' => [['key', 'value'], []],
        'kv.expire' => [['key'], ['ttl_ms']],
        'kv.expire_if_eq' => [['key', 'value'], ['ttl_ms']],
        'kv.persist' => [['key'], []],
        'kv.ttl' => [['key'], []],
        'kv.incr_by' => [['key'], ['delta', 'ttl_ms', 'missing', 'floor', 'evictable', 'bookkeeping']],
        'kv.append' => [['key', 'value'], []],
        'kv.getdel' => [['key'], []],
        'kv.exists' => [[], ['key', 'keys']],
        'kv.strlen' => [['key'], []],
        'kv.scan' => [[], ['starts_with', 'cursor', 'count']],
        'kv.flush' => [[], ['by_prefix']],
        'kv.wait' => [['key'], ['version', 'timeout_ms']],
        'lock.acquire' => [['name', 'token'], ['owner', 'lease_ms', 'wait_ms', 'bound', 'shared', 'slots', 'weight', 'route', 'framework', 'worker']],
        'lock.renew' => [['name', 'token'], ['lease_ms', 'bound', 'worker']],
        'lock.release' => [['name', 'token'], []],
        'lock.info' => [['name'], ['token']],
        'lock.list' => [[], ['starts_with', 'limit']],
        'lock.force_release' => [['name'], ['fencing_token']],
    ];

    /** The string parameters and their maximum lengths in bytes. */
    private const STRINGS = [
        'bucket' => 255,
        'token' => 255,
        'owner' => 255,
        'name' => 65535,
        'value' => PHP_INT_MAX,
        'ifeq' => PHP_INT_MAX,
    ];

    /**
     * @param array<string, mixed> $params
     *
     * @throws ErrorResponse if the request is invalid
     */
    public static function check(string $method, array $params): void
    {
        if (!isset(self::METHODS[$method])) {
            return;
        }
        $problem = self::findInvalidParameter($method, $params) ?? self::findInvalidCombination($params);
        if ($problem !== null) {
            throw new ErrorResponse('protocol', $problem);
        }
    }

    /** @param array<string, mixed> $params */
    private static function findInvalidParameter(string $method, array $params): ?string
    {
        [$required, $optional] = self::METHODS[$method];
        foreach ($params as $name => $value) {
            $problem = match (true) {
                !in_array($name, ['bucket', ...$required, ...$optional], true) => "the method has no parameter \"$name\"",
                in_array($name, ['count', 'limit', 'slots', 'weight'], true) && is_int($value) && $value < 1 => "$name is $value; it must be at least 1",
                $name === 'ttl_ms' && is_int($value) && $value < 0 && !str_starts_with($method, 'kv.expire') => "$name is $value; it must be at least 0",
                !isset(self::STRINGS[$name]) => null,
                !is_string($value) => "$name must be a string",
                $value === '' && in_array($name, ['name', 'owner', 'token'], true) => "$name must not be empty",
                strlen($value) > self::STRINGS[$name] => "$name is " . strlen($value) . ' bytes long; the limit is ' . self::STRINGS[$name],
                default => null,
            };
            if ($problem !== null) {
                return $problem;
            }
        }
        $missing = array_diff($required, array_keys($params));
        return $missing === [] ? null : reset($missing) . ' is required';
    }

    /** @param array<string, mixed> $params */
    private static function findInvalidCombination(array $params): ?string
    {
        $conditions = array_filter([$params['nx'] ?? false, $params['xx'] ?? false, isset($params['ifeq'])]);
        $weight = $params['weight'] ?? 0;
        $slots = $params['slots'] ?? 0;
        $excludesOwner = ($params['bound'] ?? false) || ($params['shared'] ?? false) || $slots > 0;
        return match (true) {
            count($conditions) > 1 => 'nx, xx and ifeq are mutually exclusive',
            ($params['ttl_ms'] ?? 0) > 0 && ($params['keepttl'] ?? false) => 'ttl_ms and keepttl are mutually exclusive',
            isset($params['owner']) && $excludesOwner => 'owner cannot be combined with bound, shared or slots',
            $weight > $slots => "weight is $weight; slots must be at least as large",
            default => null,
        };
    }
}
