<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

/**
 * The key paths that one request has read, written and pushed to.
 *
 * @internal
 */
final class Usage
{
    /** The path of the whole session. */
    public const EVERYTHING = '';

    /** @var array<array-key, true> */
    private array $reads = [];

    /** @var array<array-key, true> the paths that were set or removed */
    private array $writes = [];

    /** @var array<array-key, true> */
    private array $pushes = [];

    /** Returns the usage of a request whose store does not track it. */
    public static function unknown(): self
    {
        $usage = new self();
        $usage->addRead(self::EVERYTHING);
        return $usage;
    }

    public function addRead(string $path): void
    {
        $this->reads[$path] = true;
    }

    public function addWrite(string $path): void
    {
        $this->writes[$path] = true;
    }

    public function addPush(string $path): void
    {
        $this->pushes[$path] = true;
    }

    /** Begins the next save of a request, which depends on what the last one has stored. */
    public function markSaved(): void
    {
        $this->reads += $this->writes;
        $this->writes = [];
        $this->pushes = [];
    }

    public function hasReadEverything(): bool
    {
        return isset($this->reads[self::EVERYTHING]);
    }

    /**
     * Reports whether the request has read a value that can be or contain an object.
     *
     * @param array<mixed> $attributes
     */
    public function mayHaveMutated(array $attributes): bool
    {
        foreach ($this->reads as $path => $isRead) {
            if (!\is_scalar($attributes[explode('.', (string) $path, 2)[0]] ?? '')) {
                return true;
            }
        }
        return $this->hasReadEverything();
    }

    /** @return list<string> */
    public function reads(): array
    {
        return [...self::listPaths($this->reads), ...$this->entangledPushes()];
    }

    /** @return list<string> */
    public function writes(): array
    {
        return [...self::listPaths($this->writes), ...$this->entangledPushes()];
    }

    /** @return list<string> the lists that the request has changed by nothing but pushes */
    public function pushes(): array
    {
        return array_values(array_diff(self::listPaths($this->pushes), $this->entangledPushes()));
    }

    /** @return list<string> the lists that were also changed in another way, so that their pushes cannot be told apart */
    private function entangledPushes(): array
    {
        $entangled = [];
        foreach ($this->pushes === [] ? [] : self::listPaths($this->pushes) as $path) {
            $others = self::listPaths($this->writes + array_diff_key($this->pushes, [$path => true]));
            if (KeyPath::overlapsAny($path, $others)) {
                $entangled[] = $path;
            }
        }
        return $entangled;
    }

    /**
     * @param array<array-key, true> $set
     * @return list<string>
     */
    private static function listPaths(array $set): array
    {
        return array_map(strval(...), array_keys($set));
    }
}
