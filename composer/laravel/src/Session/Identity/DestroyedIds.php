<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Identity;

use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Reason;
use Coatcheck\RefusedException;

/**
 * Tracks the IDs that the application's store has destroyed since it was started, because the
 * application may restore one with setId().
 *
 * @internal
 */
final class DestroyedIds
{
    /** @var array<string, bool> by ID; false if the session had already ended */
    private array $wasIntact = [];

    /** @var array<string, true> */
    private array $replaced = [];

    public function add(#[\SensitiveParameter] string $id, bool $wasIntact): void
    {
        $this->wasIntact[$id] ??= $wasIntact; // a second destruction always finds nothing
        unset($this->replaced[$id]);
    }

    /** Records that Laravel has generated a new ID. From then on, the store has an old one only by choice. */
    public function markReplaced(): void
    {
        $this->replaced = array_fill_keys(array_keys($this->wasIntact), true);
    }

    public function isReplaced(#[\SensitiveParameter] string $id): bool
    {
        return isset($this->replaced[$id]);
    }

    /** @throws RefusedException if restoring the ID could undo another request's logout */
    public function assertWasIntact(#[\SensitiveParameter] string $id): void
    {
        if (!$this->wasIntact[$id]) {
            throw ExceptionFactory::create(
                RefusedException::class,
                'the session ended after this request read it, so its ID cannot be restored',
                ['reason' => Reason::DESTROYED],
            );
        }
    }
}
