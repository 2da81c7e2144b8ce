<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The spaces of an installation: one for each site of a network, and one that the sites share. A
 * single site has only the shared one.
 */
final class Spaces
{
    public const SHARED = 'all';

    /** @var array<array-key, Space> */
    private array $spaces = [];

    public function __construct(
        public readonly Daemon $daemon,
        private readonly MissedWrites $missedWrites,
        private readonly string $prefix,
    ) {
    }

    public static function of(Settings $settings): self
    {
        return new self(
            new Daemon(static fn () => $settings->client()->getTransport()),
            $settings->missedWrites(),
            $settings->prefix,
        );
    }

    /** @param string $space the site's number, or SHARED */
    public function get(string $space): Space
    {
        return $this->spaces[$space] ??= new Space($space, $this->daemon, $this->missedWrites, "$this->prefix:$space");
    }

    /** Forgets the generations of all spaces, so that they are read again. */
    public function forget(): void
    {
        foreach ($this->spaces as $space) {
            $space->forget();
        }
    }
}
