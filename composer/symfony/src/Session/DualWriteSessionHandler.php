<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Coatcheck\Client\Migration\DualWriteHandler;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\InvalidArgumentException;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\AbstractSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\StrictSessionHandler;

/**
 * Gives DualWriteHandler the only type that MarshallingSessionHandler accepts. It bypasses the
 * parent's handling of cookies and empty sessions, which is left to the primary's handler.
 *
 * @internal
 */
final class DualWriteSessionHandler extends AbstractSessionHandler
{
    private function __construct(private readonly DualWriteHandler $handler)
    {
    }

    /**
     * Returns the old handler itself if the stage, which may be an environment variable, is empty.
     *
     * @throws InvalidArgumentException if the stage is unknown, or the old handler cannot be wrapped
     */
    public static function wrap(mixed $stage, \SessionHandlerInterface $old, CoatcheckSessionHandler $coatcheck): \SessionHandlerInterface
    {
        $stage = Stage::parseOptional($stage);
        if ($stage === null) {
            return $old;
        }
        /** @psalm-suppress InternalMethod nothing else reveals the wrapped handler */
        if (ini_get('session.save_handler') === 'coatcheck' && $old instanceof StrictSessionHandler && $old->isWrapper()) {
            throw DualWriteHandler::createSelfMigrationError();
        }
        if (self::isSaveHandlerLocked()) {
            throw new InvalidArgumentException('PHP would ignore the session handler of the migration; '
                . 'set session.save_handler with php_value, not php_admin_value');
        }
        // The namespace is the bundle's prefix, whatever the save path is.
        return new self(new DualWriteHandler($stage, $old, $coatcheck, isSavePathAddress: true));
    }

    /** @throws \Exception if the primary's handler does */
    public function open($savePath, $sessionName): bool
    {
        return $this->handler->open($savePath, $sessionName);
    }

    public function validateId(#[\SensitiveParameter] $sessionId): bool
    {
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

    /** @throws \RuntimeException if the old store is the primary, and its handler returns false */
    protected function doRead(#[\SensitiveParameter] string $sessionId): string
    {
        $data = $this->handler->read($sessionId);
        return $data !== false ? $data : throw new \RuntimeException('Failed to read the session from the old store.');
    }

    protected function doWrite(#[\SensitiveParameter] string $sessionId, string $data): bool
    {
        return $this->handler->write($sessionId, $data);
    }

    protected function doDestroy(#[\SensitiveParameter] string $sessionId): bool
    {
        return $this->handler->destroy($sessionId);
    }

    /** Symfony registers the handler later, and does not check the result. */
    private static function isSaveHandlerLocked(): bool
    {
        return function_exists('ini_get_all') && (ini_get_all('session')['session.save_handler']['access'] & INI_USER) === 0;
    }
}
