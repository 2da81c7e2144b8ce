<?php

declare(strict_types=1);

namespace Shop;

use Illuminate\Auth\EloquentUserProvider;
use Illuminate\Auth\GenericUser;
use Illuminate\Auth\SessionGuard;
use Illuminate\Cookie\Middleware\AddQueuedCookiesToResponse;
use Illuminate\Cookie\Middleware\EncryptCookies;
use Illuminate\Foundation\Http\Middleware\VerifyCsrfToken;
use Illuminate\Hashing\BcryptHasher;
use Illuminate\Http\Request;
use Illuminate\Routing\Router;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;
use Outcomes\Account;

/**
 * Uses the session as Laravel's starter kits do, behind the middleware of a default "web" group.
 */
final class LaravelAccount extends Account
{
    private readonly SessionGuard $guard;

    private function __construct(private readonly Store $session)
    {
        // No action retrieves a user, so the provider needs no database.
        $users = new EloquentUserProvider(new BcryptHasher(), GenericUser::class);
        $this->guard = new SessionGuard('web', $users, $session);
    }

    public static function register(Router $router): void
    {
        $handle = static fn (Request $request) => (new self($request->session()))->handle($request->input());
        $web = [EncryptCookies::class, AddQueuedCookiesToResponse::class, StartSession::class, VerifyCsrfToken::class];
        $router->get('/account/peek', $handle)->middleware($web)->readOnlySession();
        $route = $router->get('/account/export', $handle)->middleware($web)->name('export');
        if (is_file(storage_path('suggestion.php'))) {
            require storage_path('suggestion.php'); // calls a method of $route
        }
        $router->any('/account/{action}', $handle)->middleware($web);
    }

    protected function get(string $key): mixed
    {
        return $this->session->get($key);
    }

    protected function set(string $key, mixed $value): void
    {
        $this->session->put($key, $value);
    }

    protected function remove(string $key): void
    {
        $this->session->forget($key);
    }

    protected function clear(): void
    {
        $this->session->flush();
        $this->session->regenerateToken();
    }

    protected function regenerate(bool $deleteOld): void
    {
        $this->session->regenerate($deleteOld);
    }

    protected function invalidate(): void
    {
        $this->session->invalidate();
        $this->session->regenerateToken();
    }

    protected function logOutWithFlash(string $message): void
    {
        $this->invalidate();
        $this->flash($message);
    }

    protected function flash(string $message): void
    {
        $this->session->flash('notice', $message);
    }

    protected function takeFlash(): ?string
    {
        return $this->session->get('notice');
    }

    protected function user(): ?string
    {
        return $this->session->get($this->guard->getName());
    }

    protected function logIn(string $user, bool $deleteOld): void
    {
        if ($deleteOld) {
            $this->guard->login(new GenericUser(['id' => $user]));
        } else {
            $this->session->put($this->guard->getName(), $user);
        }
        $this->session->regenerate();
    }

    protected function forgetUser(): void
    {
        $this->guard->setCookieJar(app('cookie'));
        $this->guard->setUser(new GenericUser(['id' => $this->user(), 'remember_token' => null]));
        $this->guard->logout();
    }

    /** The middleware has verified the token. */
    protected function hasValidToken(array $input): bool
    {
        return true;
    }
}
