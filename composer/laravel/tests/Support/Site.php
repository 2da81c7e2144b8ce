<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Illuminate\Auth\AuthServiceProvider;
use Illuminate\Auth\EloquentUserProvider;
use Illuminate\Auth\GenericUser;
use Illuminate\Container\Container;
use Illuminate\Cookie\CookieServiceProvider;
use Illuminate\Encryption\Encrypter;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Http\Events\RequestHandled;
use Illuminate\Foundation\Http\Middleware\VerifyCsrfToken;
use Illuminate\Hashing\BcryptHasher;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;

/**
 * Serves requests through the session and CSRF middleware of one application, which has the session
 * guards "web" and "admin".
 */
final class Site
{
    public function __construct(public readonly Application $app)
    {
        $guard = ['driver' => 'session', 'provider' => 'users'];
        $config = $app->make('config');
        $config->set([
            'auth.defaults.guard' => $config->get('auth.defaults.guard', 'web'),
            'auth.guards' => ['web' => $guard, 'admin' => $guard],
            'auth.providers.users' => ['driver' => 'generic'],
        ]);
        $app->instance('encrypter', new Encrypter(str_repeat('k', 16), 'AES-128-CBC'));
        $app->instance('request', Request::create('/'));
        $app->register(CookieServiceProvider::class);
        $app->register(AuthServiceProvider::class);
        // No test retrieves a user, so the provider needs no database.
        $app->make('auth')->provider('generic', static fn () => new EloquentUserProvider(new BcryptHasher(), GenericUser::class));
    }

    /**
     * Serves a request without terminating it. Requests to other sites may be nested in the action.
     *
     * @param callable(Store, Application): mixed $action
     * @return array<string, string> the cookies of the response
     */
    public function handle(?string $id, callable $action): array
    {
        $request = Request::create('/', 'GET', [], $id === null ? [] : ['laravel_session' => $id]);
        $this->app->instance('request', $request);
        Container::setInstance($this->app);
        $controller = function (Request $request) use ($action): Response {
            $action($request->session(), $this->app);
            Container::setInstance($this->app);
            return new Response();
        };
        $response = $this->app->make(StartSession::class)->handle(
            $request,
            fn (Request $request) => $this->app->make(VerifyCsrfToken::class)->handle($request, $controller),
        );
        $this->app->make('events')->dispatch(new RequestHandled($request, $response));
        $cookies = [];
        foreach ($response->headers->getCookies() as $cookie) {
            $cookies[$cookie->getName()] = $cookie->getValue();
        }
        return $cookies;
    }

    /** Repeats the calls that Octane's listeners make before each request. */
    public function resetLikeOctane(): void
    {
        $store = $this->app->make('session')->driver();
        $store->flush();
        $store->regenerate();
        $this->app->make('auth')->forgetGuards();
    }
}
