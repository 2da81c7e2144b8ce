<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The condition of a write, named after the function of the cache API.
 */
enum WriteMode
{
    case Set;
    case Add;
    case Replace;

    public function allows(bool $exists): bool
    {
        return $this === self::Set || $exists === ($this === self::Replace);
    }

    /** @return array<string, true> the parameters of kv.set */
    public function toParams(): array
    {
        return match ($this) {
            self::Set => [],
            self::Add => ['nx' => true],
            self::Replace => ['xx' => true],
        };
    }
}
