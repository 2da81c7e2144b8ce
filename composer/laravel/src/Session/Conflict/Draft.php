<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Conflict;

use Coatcheck\Laravel\Session\Tracking\Usage;

/**
 * The data of a write, with what is known about it.
 *
 * @internal
 */
final class Draft
{
    /**
     * @param array<mixed>|null $attributes those of $data; null if it is not a Laravel session
     * @param string $baseData the data to which $difference and $usage refer
     */
    public function __construct(
        public readonly string $data,
        public readonly ?array $attributes,
        public readonly string $baseData,
        public readonly Difference $difference,
        public readonly Usage $usage,
    ) {
    }

    /** Reports whether nothing of the application's is at stake, so that the daemon need not wait for its disk. */
    public function isBookkeeping(): bool
    {
        $isNewGuest = $this->baseData === '' && $this->attributes !== null && Payload::hasOnlyBookkeeping($this->attributes);
        return $isNewGuest || $this->difference !== Difference::Data;
    }
}
