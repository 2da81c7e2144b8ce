<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\InvalidArgumentException;
use Illuminate\Database\Eloquent\Model;

/**
 * The identity of a tenant. The time of its creation tells it from a deleted one that had the same key.
 *
 * @internal
 */
final class Tenant
{
    public readonly string $key;
    public readonly string $id;

    /** In Unix seconds; 0 if unknown. */
    public readonly int $createdAt;

    /**
     * @param mixed $source a model or a key
     * @param bool $isSwitching whether its package is still changing the configuration
     *
     * @throws InvalidArgumentException if it is neither
     */
    public function __construct(public readonly mixed $source, public readonly bool $isSwitching)
    {
        $key = is_object($source) && method_exists($source, 'getTenantKey') ? $source->getTenantKey() : $source;
        $key = $key instanceof Model ? $key->getKey() : $key;
        $this->key = is_int($key) || is_string($key) || $key instanceof \Stringable
            ? (string) $key
            : throw new InvalidArgumentException('coatcheck: the current tenant must be a saved model or a key, not ' . get_debug_type($source));
        $time = $source instanceof Model ? substr(self::findCreationTime($source), 0, 19) : ''; // only some databases add fractions or a zone
        $this->id = "$this->key@" . preg_replace('/\D/', '', $time);
        $this->createdAt = (int) (ctype_digit($time) ? $time : strtotime($time));
    }

    /** Reports whether a keyspace differs from the central one by this tenant's key, slug or the like. */
    public function isNamedIn(string $keyspace, string $central): bool
    {
        $words = array_filter([$this->key, ...($this->source instanceof Model ? $this->source->getAttributes() : [])], is_string(...));
        return array_filter($words, static fn (string $word) => $word !== '' && substr_count($keyspace, $word) > substr_count($central, $word)) !== [];
    }

    private static function findCreationTime(Model $tenant): string
    {
        $column = $tenant->usesTimestamps() ? $tenant->getCreatedAtColumn() : null;
        return (string) match (true) {
            $column === null => '',
            array_key_exists($column, $tenant->getAttributes()) => $tenant->getAttributes()[$column],
            !$tenant->exists => '',
            default => ((array) $tenant->newModelQuery()->whereKey($tenant->getKey())->toBase()->first())[$column] ?? '', // not selected
        };
    }
}
