<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The keyspaces of an installation: one per site, plus a shared one for global groups. A
 * single-site installation uses only the shared keyspace.
 */
final class Keyspaces
{
    public const SHARED = 'all';

    /** @var array<array-key, Keyspace> */
    private array $keyspaces = [];

    public function __construct(
        public readonly Connection $connection,
        private readonly MissedWrites $missedWrites,
        private readonly string $prefix,
    ) {
    }

    public static function fromSettings(Settings $settings): self
    {
        return new self(
            new Connection(static fn () => $settings->client()->getTransport(), $settings->evictable),
            new MissedWrites(),
            $settings->prefix,
        );
    }

    /** @param string $name a site ID, or SHARED */
    public function get(string $name): Keyspace
    {
        $this->keyspaces[$name] ??= new Keyspace($name, $this->connection, $this->missedWrites, "$this->prefix:$name");
        return $this->keyspaces[$name];
    }

    /** Discards the cached generations of every keyspace. */
    public function resetGenerations(): void
    {
        foreach ($this->keyspaces as $keyspace) {
            $keyspace->resetGenerations();
        }
    }
}
