<?php

declare(strict_types=1);

namespace Coatcheck\Client\Migration;

/**
 * What each store had under an ID: the data, an empty string for no session, or false if the read
 * failed or was skipped.
 *
 * @internal
 */
final class StoredVersions
{
    public string|false $coatcheck = false;
    public string|false $old = false;

    /** The version that the application gets. */
    public string|false $served = false;

    public function __construct(#[\SensitiveParameter] public readonly string $id)
    {
    }

    /** Reports whether both stores were read, and disagree. */
    public function differ(): bool
    {
        return $this->coatcheck !== false && $this->old !== false && $this->coatcheck !== $this->old;
    }
}
