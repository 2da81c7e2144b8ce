<?php

declare(strict_types=1);

namespace Outcomes;

/**
 * The actions of outcomes_test.go. Each application implements them with its own idioms.
 */
abstract class Account
{
    /**
     * Performs the action that the query names, in a session that is already open.
     *
     * @param array<string, string> $input the query and form parameters
     * @return string a JSON description of the session
     */
    final public function handle(array $input): string
    {
        self::pause($input['control'] ?? null);
        if ($this->hasValidToken($input)) {
            $result = $this->perform($input['action'], $input['argument']) ?? 'ok';
        } else {
            $result = 'bad token';
        }
        self::pause($input['control'] ?? null);

        return json_encode([
            'result' => $result,
            'user' => $this->user(),
            'cart' => $this->get('cart'),
            'flash' => $input['action'] === 'show' ? $this->takeFlash() : null,
            'token' => $this->get('_token'),
        ], JSON_THROW_ON_ERROR);
    }

    abstract protected function get(string $key): mixed;

    abstract protected function set(string $key, mixed $value): void;

    abstract protected function remove(string $key): void;

    abstract protected function clear(): void;

    abstract protected function regenerate(bool $deleteOld): void;

    /** Clears the session and replaces its ID. */
    abstract protected function invalidate(): void;

    /** Ends the session, and leaves a message for the next page in a new one. */
    abstract protected function logOutWithFlash(string $message): void;

    abstract protected function flash(string $message): void;

    abstract protected function takeFlash(): ?string;

    protected function user(): ?string
    {
        return $this->get('user');
    }

    protected function logIn(string $user, bool $deleteOld): void
    {
        $this->regenerate($deleteOld);
        $this->set('user', $user);
        $this->remove('_token');
    }

    protected function forgetUser(): void
    {
        $this->remove('user');
    }

    /** @param array<string, string> $input */
    protected function hasValidToken(array $input): bool
    {
        return !isset($input['_token']) || $input['_token'] === $this->get('_token');
    }

    /** Returns the action's result, if it has one. */
    protected function perform(string $action, string $argument): ?string
    {
        return match ($action) {
            'poll', 'peek', 'show' => null,
            'prepare' => $this->prepare($argument),
            'export' => str_starts_with($argument, 'http:') ? self::fetchUser($argument) : $this->export($argument),
            'work' => $this->work((int) $argument),
            'form' => $this->issueToken(),
            'add' => $this->set('cart', [...$this->get('cart') ?? [], $argument]),
            'issue-voucher' => $this->set('voucher', true),
            'spend-voucher' => $this->spendVoucher(),
            'login' => $this->logIn($argument, deleteOld: true),
            'login-keep' => $this->logIn($argument, deleteOld: false),
            'rotate' => $this->regenerate(deleteOld: true),
            'rotate-keep' => $this->regenerate(deleteOld: false),
            'logout-clear' => $this->clear(),
            'logout-unset' => $this->forgetUserAndRegenerate(),
            'logout-invalidate' => $this->invalidate(),
            'logout-flash' => $this->logOutWithFlash('goodbye'),
        };
    }

    /** A slow route that changes the session only in rare cases. */
    private function export(string $rareCase): void
    {
        match ($rareCase) {
            '' => null,
            'flash' => $this->flash('failed'),
            'token' => $this->issueToken(),
            'logout' => $this->forgetUser(),
            'invalidate' => $this->invalidate(),
        };
    }

    /** Requests a page with the visitor's cookies, and gives up before the default lock_wait. */
    private static function fetchUser(string $url): string
    {
        $cookies = "Cookie: {$_SERVER['HTTP_COOKIE']}";
        $context = stream_context_create(['http' => ['header' => $cookies, 'timeout' => 20]]);
        return json_decode(file_get_contents($url, context: $context), flags: JSON_THROW_ON_ERROR)->user;
    }

    /** Keeps the session open, as a slow query would, and changes it. */
    private function work(int $milliseconds): void
    {
        usleep(1000 * $milliseconds);
        $this->set('last_activity', hrtime(true));
    }

    private function prepare(string $user): void
    {
        if ($user !== '') {
            $this->logIn($user, deleteOld: true);
        }
        $this->set('cart', ['book']);
        $this->issueToken();
    }

    private function issueToken(): void
    {
        $this->set('_token', $this->get('_token') ?? bin2hex(random_bytes(16)));
    }

    private function spendVoucher(): string
    {
        if ($this->get('voucher') === null) {
            return 'no voucher';
        }
        $this->remove('voucher');
        return 'spent';
    }

    private function forgetUserAndRegenerate(): void
    {
        $this->forgetUser();
        $this->regenerate(deleteOld: true);
    }

    /** Sends the PID to the test's control socket, and blocks until the test disconnects. */
    private static function pause(?string $socket): void
    {
        if ($socket === null) {
            return;
        }
        $control = stream_socket_client("unix://$socket");
        fwrite($control, getmypid() . "\n");
        stream_get_contents($control);
        fclose($control);
    }
}
