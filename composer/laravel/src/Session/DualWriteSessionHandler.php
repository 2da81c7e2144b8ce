<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Migration\DualWriteHandler;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\InvalidArgumentException;
use Illuminate\Container\Container;
use Illuminate\Session\CookieSessionHandler;
use Illuminate\Session\DatabaseSessionHandler;
use Illuminate\Session\ExistenceAwareInterface;

/**
 * What Session::getHandler() returns during a migration. It offers the methods of both handlers.
 *
 * @mixin CoatcheckSessionHandler
 *
 * @internal
 */
final class DualWriteSessionHandler extends DualWriteHandler implements ExistenceAwareInterface
{
    /** @throws InvalidArgumentException if the old handler cannot be wrapped */
    public function __construct(Stage $stage, \SessionHandlerInterface $old, private readonly CoatcheckSessionHandler $coatcheck)
    {
        if ($old instanceof CookieSessionHandler) {
            throw new InvalidArgumentException('cannot migrate sessions from the cookie driver; valid drivers are file, '
                . 'database, redis, memcached, dynamodb, apc, and custom ones that store sessions on the server');
        }
        parent::__construct($stage, $old, $coatcheck);
    }

    public function coatcheckHandler(): CoatcheckSessionHandler
    {
        return $this->coatcheck;
    }

    /**
     * @throws \Exception if the primary's handler does
     *
     * @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type
     */
    public function write(#[\SensitiveParameter] ?string $id, #[\SensitiveParameter] string $data): bool
    {
        if ($this->old instanceof DatabaseSessionHandler) {
            // Octane does this only for an unwrapped handler. The row's user_id comes from the container.
            /** @psalm-suppress InvalidArgument the container is the application */
            $this->old->setContainer(Container::getInstance());
        }
        return parent::write($id, $data);
    }

    /** @param bool $value */
    public function setExists($value): static
    {
        if ($this->old instanceof ExistenceAwareInterface) {
            $this->old->setExists($value);
        }
        $this->coatcheck->setExists($value);
        return $this;
    }

    /**
     * @param array<mixed> $arguments
     *
     * @throws \Error if neither handler has the method
     */
    public function __call(string $method, array $arguments): mixed
    {
        $handler = is_callable([$this->coatcheck, $method]) ? $this->coatcheck : $this->old;
        return $handler->$method(...$arguments);
    }
}
