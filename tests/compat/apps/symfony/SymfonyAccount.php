<?php

declare(strict_types=1);

namespace App;

use Outcomes\Account;
use Symfony\Component\HttpFoundation\Session\Session;

/**
 * Uses the session as Symfony's security component does: a login migrates it and discards the CSRF
 * token, and a logout invalidates it.
 */
final class SymfonyAccount extends Account
{
    public function __construct(private readonly Session $session)
    {
        $session->start();
    }

    protected function get(string $key): mixed
    {
        return $this->session->get($key);
    }

    protected function set(string $key, mixed $value): void
    {
        $this->session->set($key, $value);
    }

    protected function remove(string $key): void
    {
        $this->session->remove($key);
    }

    protected function clear(): void
    {
        $this->session->clear();
    }

    protected function regenerate(bool $deleteOld): void
    {
        $this->session->migrate($deleteOld);
    }

    protected function invalidate(): void
    {
        $this->session->invalidate();
    }

    protected function logOutWithFlash(string $message): void
    {
        $this->session->invalidate();
        $this->flash($message);
    }

    protected function flash(string $message): void
    {
        $this->session->getFlashBag()->add('notice', $message);
    }

    protected function takeFlash(): ?string
    {
        return $this->session->getFlashBag()->get('notice')[0] ?? null;
    }
}
