<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Coatcheck\Client\Migration\DualWriteHandler;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\SessionParams;
use Coatcheck\InvalidArgumentException;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\AbstractSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\ClearableSessionHandlerInterface;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\StrictSessionHandler;

/**
 * Gives DualWriteHandler the only type that MarshallingSessionHandler accepts. It bypasses the
 * parent's handling of cookies and empty sessions, which is left to the primary's handler.
 *
 * @internal
 */
final class DualWriteSessionHandler extends AbstractSessionHandler implements ClearsSessions
{
    /** A file name has at most 255 bytes, and begins with "sess_". */
    private const MAX_FILE_ID_BYTES = 250;

    private function __construct(
        private readonly DualWriteHandler $handler,
        private readonly \SessionHandlerInterface $old,
        private readonly CoatcheckSessionHandler $coatcheck,
        private readonly bool $isOldStoreFiles,
    ) {
    }

    /**
     * Returns the old handler itself if the stage, which may be an environment variable, is empty.
     *
     * @param \Closure(): CoatcheckSessionHandler $createCoatcheck may throw, so it is called only if there is a stage
     *
     * @throws InvalidArgumentException if the stage is unknown, or the old handler cannot be wrapped
     */
    public static function wrap(mixed $stage, \SessionHandlerInterface $old, \Closure $createCoatcheck): \SessionHandlerInterface
    {
        $stage = Stage::parseOptional($stage);
        if ($stage === null) {
            return $old;
        }
        $builtInHandler = self::findBuiltInHandler($old);
        if ($builtInHandler === 'coatcheck') {
            throw DualWriteHandler::createSelfMigrationError();
        }
        if ($builtInHandler === 'coatcheck_migration') {
            throw new InvalidArgumentException('cannot migrate sessions twice: session.save_handler is coatcheck_migration, '
                . 'and coatcheck.migration.stage is set too; restore the old session.save_handler, or remove the stage');
        }
        $coatcheck = $createCoatcheck();
        // The namespace is the bundle's prefix, whatever the save path is.
        $handler = new DualWriteHandler($stage, $old, $coatcheck, isSavePathAddress: true);
        return new self($handler, $old, $coatcheck, isOldStoreFiles: $builtInHandler === 'files');
    }

    /** Returns the handler that a service would get without the migration. */
    public static function unwrap(\SessionHandlerInterface $handler): \SessionHandlerInterface
    {
        return $handler instanceof self ? $handler->old : $handler;
    }

    /** @throws \Exception if the primary's handler does */
    public function open($savePath, $sessionName): bool
    {
        return $this->handler->open($savePath, $sessionName);
    }

    public function validateId(#[\SensitiveParameter] $sessionId): bool
    {
        // Symfony replaces such a cookie itself, but only if it can see that the handler is files.
        $isFileName = SessionParams::isValidId($sessionId) && strlen($sessionId) <= self::MAX_FILE_ID_BYTES;
        if ($this->isOldStoreFiles && !$isFileName) {
            return false;
        }
        return $this->handler->validateId($sessionId);
    }

    /** @throws \Exception if the primary's handler does */
    public function write(#[\SensitiveParameter] $sessionId, $data): bool
    {
        return $this->doWrite($sessionId, $data);
    }

    /** @throws \Exception if the primary's handler does */
    public function updateTimestamp(#[\SensitiveParameter] $sessionId, $data): bool
    {
        return $this->handler->updateTimestamp($sessionId, $data);
    }

    /** @throws \Exception if the primary's handler does */
    public function destroy(#[\SensitiveParameter] $sessionId): bool
    {
        return $this->doDestroy($sessionId);
    }

    /** @throws \Exception if the primary's handler does */
    public function close(): bool
    {
        return $this->handler->close();
    }

    /** @throws \Exception if the primary's handler does */
    public function gc($maxlifetime): int|false
    {
        return $this->handler->gc($maxlifetime);
    }

    /**
     * Clears the old store first, or a request could copy a session from there afterwards.
     *
     * @throws \LogicException if the old handler cannot be cleared
     * @throws \Exception if either handler does
     *
     * @psalm-suppress UndefinedInterfaceMethod added in Symfony 8.2
     */
    public function clear(): void
    {
        if (!$this->old instanceof ClearableSessionHandlerInterface) {
            throw new \LogicException(sprintf(
                'Cannot clear the sessions, because the old handler "%s" does not support that; finish the migration first.',
                get_debug_type($this->old),
            ));
        }
        $this->old->clear();
        $this->coatcheck->clear();
    }

    /** @throws \RuntimeException if the old store is the primary, and its handler returns false */
    protected function doRead(#[\SensitiveParameter] string $sessionId): string
    {
        $data = $this->handler->read($sessionId);
        return $data !== false ? $data : throw new \RuntimeException('Failed to read the session from the old store.');
    }

    protected function doWrite(#[\SensitiveParameter] string $sessionId, string $data): bool
    {
        // Symfony's handlers destroy an empty session, and a waiter's write would not reach the old store.
        $isLogoutOfWaiter = $data === '' && $this->handler->hasTemporaryCopy($sessionId);
        return $isLogoutOfWaiter ? $this->handler->destroy($sessionId) : $this->handler->write($sessionId, $data);
    }

    protected function doDestroy(#[\SensitiveParameter] string $sessionId): bool
    {
        return $this->handler->destroy($sessionId);
    }

    /** Returns the name of the built-in handler that $handler delegates to, if any. */
    private static function findBuiltInHandler(\SessionHandlerInterface $handler): ?string
    {
        /** @psalm-suppress InternalMethod nothing else reveals the wrapped handler */
        $isWrapper = $handler instanceof \SessionHandler || ($handler instanceof StrictSessionHandler && $handler->isWrapper());
        return $isWrapper ? strtolower((string) ini_get('session.save_handler')) : null;
    }
}
