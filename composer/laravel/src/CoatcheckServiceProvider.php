<?php

declare(strict_types=1);

namespace Coatcheck\Laravel;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Laravel\Auth\OtherDevices;
use Coatcheck\Laravel\Cache\RepositoryFactory;
use Coatcheck\Laravel\Console\AboutSection;
use Coatcheck\Laravel\Console\LocksCommand;
use Coatcheck\Laravel\Console\StatusCommand;
use Coatcheck\Laravel\Console\UnclaimCommand;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Coatcheck\Laravel\RateLimiting\AtomicRateLimiter;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\CoatcheckSessionManager;
use Coatcheck\Laravel\Session\CurrentRequest;
use Coatcheck\Laravel\Session\HandlerFactory;
use Coatcheck\Laravel\Session\Identity\Labeler;
use Coatcheck\Laravel\Session\RequestTracker;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Illuminate\Cache\RateLimiter;
use Illuminate\Console\Scheduling\EventMutex as SchedulerMutex;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Console\Kernel as ConsoleKernel;
use Illuminate\Foundation\Console\AboutCommand;
use Illuminate\Foundation\Http\Events\RequestHandled;
use Illuminate\Routing\Route;
use Illuminate\Session\SessionManager;
use Illuminate\Support\Env;
use Illuminate\Support\ServiceProvider;

/**
 * Registers the `coatcheck` cache and session drivers and a default `coatcheck` cache store.
 *
 * This runs for every page, on which a call of the container or a dotted configuration key costs as much as
 * loading a class. So the code on that path passes services on, and reads settings from arrays.
 */
final class CoatcheckServiceProvider extends ServiceProvider
{
    private const CONFIG = __DIR__ . '/../config/coatcheck.php';

    private Labeler $labeler;
    private HandlerFactory $handlers;

    public function register(): void
    {
        $this->mergeConfigFrom(self::CONFIG, 'coatcheck');
        $config = $this->app->make('config');
        $settings = $config->all();
        if (!isset($settings['cache']['stores']['coatcheck'])) {
            $config->set('cache.stores.coatcheck', ['driver' => 'coatcheck']);
        }
        // env() returns the same for a blank line, which is an oversight, as for "empty".
        if (\is_string($settings['coatcheck']['prefix'] ?? null) && trim($settings['coatcheck']['prefix']) === '') {
            $config->set('coatcheck.prefix', trim(Env::getRepository()->get('COATCHECK_PREFIX') ?? 'empty') === '' ? null : '');
        }
        // An import's line in a pool names a namespace, so it leaves the pool's other applications alone.
        if (($namespace = getenv('COATCHECK_SWITCH')) !== false && $namespace === RedisKeyspace::nameSessions($config)) {
            $this->switchAfterImport($config);
        }
        if (($settings['coatcheck']['dsn'] ?? null) === 'coatcheck://memory') {
            InMemoryMode::enable($this->app);
        }
        $this->app->singleton(ClientRegistry::class, static function ($app): ClientRegistry {
            $settings = $app->make('config')->all()['coatcheck'];
            return new ClientRegistry($settings['dsn'] ?? null, $settings['options'] ?? []);
        });
        $this->app->bindIf(ClientInterface::class, static fn ($app) => $app->make(ClientRegistry::class)->get());
        // Read the guard now, because Auth::shouldUse() overwrites the setting during a request.
        $this->labeler = new Labeler(
            $settings['coatcheck']['session']['guard'] ?? $settings['auth']['defaults']['guard'] ?? 'web',
            $settings['coatcheck']['session']['label_key'] ?? null,
        );
        // Instances, so that Octane's clones of the application share them.
        $tenancy = $this->app->instance(Tenancy::class, new Tenancy($this->app, $config));
        $tracker = $this->app->instance(RequestTracker::class, new RequestTracker($this->app));
        $claims = $this->app->instance(KeyspaceClaims::class, new KeyspaceClaims($this->app, $tenancy->boot, $tracker));
        $factory = $this->handlers = new HandlerFactory($this->labeler, $tenancy, $claims, $tracker);
        $this->app->singleton(CoatcheckSessionHandler::class, static fn ($app) => $factory->resolveHandler($app));
        OtherDevices::registerJetstreamForm($this->app, $config);
        $this->app->bindIf(SchedulerMutex::class, EventMutex::class);
        $this->callAfterResolving('cache', static fn ($cache) => RepositoryFactory::addDriver($cache));
        // stancl/tenancy creates managers of its own, which have only Laravel's drivers.
        $this->callAfterResolving('globalCache', static fn ($cache) => RepositoryFactory::addDriver($cache, isGlobal: true));
        $this->app->rebinding('cache', static fn ($app, $cache) => RepositoryFactory::addDriver($cache));
        $isMigrating = isset($settings['coatcheck']['migration']['stage']) && filled($settings['coatcheck']['migration']['stage']);
        $this->app->extend('session', static fn (object $sessions) => CoatcheckSessionManager::replaceDefault($sessions, $isMigrating));
        $this->callAfterResolving('session', static function (SessionManager $sessions) use ($factory): void {
            // Laravel rebinds the closure to its manager, so it must not be static.
            $sessions->extend('coatcheck', function ($app) use ($factory) {
                // After forgetDrivers(), the settings may be another tenant's.
                $app->forgetInstance(CoatcheckSessionHandler::class);
                return $factory->resolveHandler($app);
            });
        });
        $this->app->extend(RateLimiter::class, static fn (RateLimiter $limiter) => AtomicRateLimiter::replaceDefault($limiter));
    }

    public function boot(): void
    {
        if ($this->app->runningInConsole()) {
            $this->registerCommands();
        } else { // a page can call Artisan, but should not otherwise load the console's classes
            $this->callAfterResolving(ConsoleKernel::class, $this->registerCommands(...));
        }
        $events = $this->app->make('events');
        OtherDevices::listen($events, $this->labeler);
        Contention::register($this->app, $events);
        if (!str_ends_with(\PHP_SAPI, '-fcgi')) { // which runs neither Octane nor a queue worker
            Contention::registerJobs($events);
            $this->app->booted(WorkerHooks::register(...));
        }
        $this->app->terminating($this->handlers->endRequest(...));
        $events->listen(RequestHandled::class, static function (RequestHandled $event): void {
            $session = $event->request->hasSession() ? $event->request->session() : null;
            CoatcheckSessionHandler::fromStore($session)?->removeStaleCookies($event->response, $session->getName(), $session->getId());
        });
        if (class_exists(Route::class)) {
            $macros = ['readOnlySession' => CurrentRequest::READ_ONLY, 'mergeSession' => CurrentRequest::MERGE];
            foreach ($macros as $name => $actionKey) {
                Route::macro($name, function () use ($actionKey): Route {
                    /** @var Route $this */
                    return $this->setAction([$actionKey => true] + $this->getAction());
                });
            }
        }
    }

    /** An import fills only the central namespace, where a tenant's cookie would log in the central user with its ID. */
    private function switchAfterImport(Config $config): void
    {
        if (Tenancy::separates($config, 'sessions')) {
            error_log('coatcheck: ignored COATCHECK_SWITCH, because an import cannot move the sessions of tenants. Remove it, '
                . 'end the imported sessions with coatcheck sessions end --prefix, and use dual writes');
        } else {
            $config->set('session.driver', 'coatcheck');
        }
    }

    private function registerCommands(): void
    {
        $this->publishes([self::CONFIG => $this->app->configPath('coatcheck.php')], 'coatcheck-config');
        $this->commands([StatusCommand::class, LocksCommand::class, UnclaimCommand::class]);
        if (class_exists(AboutCommand::class)) { // Laravel 9.21 or later
            AboutCommand::add('coatcheck', AboutSection::class);
        }
    }
}
