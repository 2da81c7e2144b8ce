<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Identity;

use Coatcheck\Client\SessionLabel;
use Coatcheck\Laravel\Auth\LabeledGuard;

/**
 * Computes a session's label from its attributes.
 *
 * @internal
 */
final class Labeler
{
    /**
     * @param string $guard the guard whose user ID is the label
     * @param string|null $labelKey a key path that takes precedence over the guard
     */
    public function __construct(private readonly string $guard = 'web', private readonly ?string $labelKey = null)
    {
    }

    /** Returns the label for a user ID, which may be an object such as a UUID. */
    public static function formatId(mixed $userId): string
    {
        return SessionLabel::of($userId instanceof \Stringable ? (string) $userId : $userId);
    }

    public function isByGuard(string $guard): bool
    {
        return $this->labelKey === null && $guard === $this->guard;
    }

    /** Returns the guard whose user IDs are the labels, or null if the application chooses them. */
    public function findGuard(): ?LabeledGuard
    {
        return $this->labelKey === null ? new LabeledGuard($this->guard) : null;
    }

    /** Returns where the label is in the attributes, in the syntax of merge keys. */
    public function keyPath(): string
    {
        return $this->labelKey ?? "login_{$this->guard}_*";
    }

    /**
     * @param array<mixed> $attributes
     * @return string|null empty if nobody is logged in; null if the ID was decoded without its class
     */
    public function find(array $attributes): ?string
    {
        if ($this->labelKey !== null) {
            return SessionLabel::find($attributes, $this->labelKey);
        }
        // The key ends with the SHA-1 of the guard's class, which may be a subclass of SessionGuard.
        $keys = preg_grep('/^login_' . preg_quote($this->guard, '/') . '_[0-9a-f]{40}$/D', array_keys($attributes));
        $userId = $keys === [] ? null : $attributes[reset($keys)];
        return match (true) {
            $userId === null => '',
            $userId instanceof \__PHP_Incomplete_Class => null,
            default => self::formatId($userId),
        };
    }
}
