<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Conflict;

use Coatcheck\Laravel\Session\Tracking\Footprint;
use Illuminate\Support\Arr;

/**
 * One side of an Overlap: a session's attributes, divided by how long they last.
 *
 * @internal
 */
final class Version
{
    /**
     * @param array<mixed> $lasting the attributes without flash data and navigation keys
     * @param array<mixed> $flash the flashed values by path
     */
    public function __construct(
        public readonly array $lasting,
        public readonly array $flash,
        public readonly mixed $previous,
        public readonly Footprint $footprint,
    ) {
    }

    /** @param array<mixed> $attributes */
    public static function fromAttributes(array $attributes): self
    {
        $lasting = array_diff_key($attributes, Payload::NAVIGATION_KEYS);
        $flash = [];
        foreach (Arr::flatten($attributes['_flash'] ?? []) as $path) {
            if (Arr::has($attributes, (string) $path)) {
                $flash[$path] = Arr::get($attributes, $path);
                Arr::forget($lasting, (string) $path);
            }
        }
        return new self($lasting, $flash, $attributes['_previous'] ?? null, Footprint::find($attributes));
    }

    /** @return array<mixed> */
    public function toAttributes(): array
    {
        $attributes = $this->values();
        if ($this->previous !== null) {
            $attributes['_previous'] = $this->previous;
        }
        $attributes['_flash'] = ['old' => array_map(strval(...), array_keys($this->flash)), 'new' => $this->footprint->encode($attributes)];
        return $attributes;
    }

    /** @return array<mixed> what the application can read, apart from the navigation keys */
    public function values(): array
    {
        $values = $this->lasting;
        foreach ($this->flash as $path => $value) {
            Arr::set($values, (string) $path, $value);
        }
        return $values;
    }
}
