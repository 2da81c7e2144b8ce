<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * What ManagedSession::commit() stores, and what it does if another request has written first.
 *
 * @internal
 */
final class SessionWrite
{
    /** The locking mode decides. If locking is off, the last write wins. */
    public const FOLLOW_LOCKING = 'follow locking';

    /** Nothing is stored after a concurrent write, even if locking is off. */
    public const GIVE_WAY = 'give way';

    /** $resolve also applies if locking is off. It must then not return null. */
    public const VALIDATE = 'validate';

    /** Like VALIDATE, and a session that has expired since the read is stored again. */
    public const VALIDATE_OR_RECREATE = 'validate or recreate';

    /**
     * @param string|null $label the label of $data; empty for none, null to keep the stored one
     * @param bool $isBookkeeping whether only the framework's own records have changed
     * @param self::FOLLOW_LOCKING|self::GIVE_WAY|self::VALIDATE|self::VALIDATE_OR_RECREATE $onConflict
     * @param (\Closure(string): ?array{data: string, label: ?string, bookkeeping?: bool})|null $resolve receives
     *     the data of a concurrent write. It returns what to store instead of $data, or null to let the daemon decide
     * @param bool $isRewrite whether the request is known to have set a value again. If locking is off, even
     *     unchanged data then counts as a write
     * @param bool $needsOutcome if false, a cluster may acknowledge a lock holder's commit before it has executed it
     */
    public function __construct(
        public readonly string $data,
        public readonly ?string $label = null,
        public readonly bool $isBookkeeping = false,
        public readonly string $onConflict = self::FOLLOW_LOCKING,
        public readonly ?\Closure $resolve = null,
        public readonly bool $isRewrite = false,
        public readonly bool $keepsLock = false,
        public readonly bool $needsOutcome = true,
    ) {
    }
}
