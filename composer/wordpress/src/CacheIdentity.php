<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The cache that a request uses. It is the site's as long as the CacheRow has both tokens.
 */
final class CacheIdentity
{
    /** @param string|null $store null if no page has used this store yet */
    public function __construct(public readonly string $name, public readonly ?string $store)
    {
    }

    public function is(string $name, ?string $store): bool
    {
        return $this->name === $name && $this->store === $store;
    }
}
