<?php

declare(strict_types=1);

namespace Coatcheck\Client\Migration;

use Coatcheck\InvalidArgumentException;

/**
 * A stage of a migration by dual writes. Both stages write the old store and coatcheck. The store
 * that serves the sessions is the primary, and the other is the secondary.
 */
enum Stage: string
{
    /** The old store is the primary. */
    case Shadow = 'shadow';

    /** coatcheck is the primary. */
    case Live = 'live';

    /** @throws InvalidArgumentException if $stage is neither a stage nor the name of one */
    public static function parse(mixed $stage): self
    {
        if ($stage instanceof self) {
            return $stage;
        }
        $name = is_string($stage) ? $stage : get_debug_type($stage);
        $validNames = implode(' and ', array_column(self::cases(), 'value'));
        return self::tryFrom($name)
            ?? throw new InvalidArgumentException("unknown migration stage \"$name\"; valid stages are $validNames");
    }

    /**
     * Parses a setting that is empty unless the site is migrating.
     *
     * @throws InvalidArgumentException see parse()
     */
    public static function parseOptional(mixed $stage): ?self
    {
        return $stage === null || $stage === '' ? null : self::parse($stage);
    }
}
