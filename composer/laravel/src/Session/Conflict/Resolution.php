<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Conflict;

/**
 * The outcome of an Overlap.
 *
 * @internal
 */
final class Resolution
{
    /** @param list<string> $lostKeys the keys whose changes are discarded */
    public function __construct(
        public readonly Version $result,
        public readonly array $lostKeys = [],
        public readonly bool $discardsOurs = false,
    ) {
    }
}
