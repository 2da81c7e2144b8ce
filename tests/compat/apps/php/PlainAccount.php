<?php

declare(strict_types=1);

namespace Outcomes;

/**
 * Uses the session functions as the PHP manual does.
 */
final class PlainAccount extends Account
{
    protected function perform(string $action, string $argument): ?string
    {
        if ($action === 'export' && $argument !== '' && session_status() !== PHP_SESSION_ACTIVE) {
            session_start(); // as the contention report says
        }
        return match ($action) {
            'logout-destroy' => $this->destroy(),
            'logout-cookie' => $this->destroyWithCookie(),
            default => parent::perform($action, $argument),
        };
    }

    protected function get(string $key): mixed
    {
        return $_SESSION[$key] ?? null;
    }

    protected function set(string $key, mixed $value): void
    {
        $_SESSION[$key] = $value;
    }

    protected function remove(string $key): void
    {
        unset($_SESSION[$key]);
    }

    protected function clear(): void
    {
        $_SESSION = [];
    }

    protected function regenerate(bool $deleteOld): void
    {
        session_regenerate_id($deleteOld);
    }

    protected function invalidate(): void
    {
        session_unset();
        session_regenerate_id(true);
    }

    protected function logOutWithFlash(string $message): void
    {
        session_destroy();
        session_start();
        $this->flash($message);
    }

    protected function flash(string $message): void
    {
        $_SESSION['flash'] = $message;
    }

    protected function takeFlash(): ?string
    {
        $message = $this->get('flash');
        $this->remove('flash');
        return $message;
    }

    private function destroy(): void
    {
        session_destroy();
    }

    private function destroyWithCookie(): void
    {
        $_SESSION = [];
        setcookie(session_name(), '', time() - 42000, session_get_cookie_params()['path']);
        session_destroy();
    }
}
