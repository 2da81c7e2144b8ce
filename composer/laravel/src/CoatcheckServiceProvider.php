<?php

declare(strict_types=1);

namespace Coatcheck\Laravel;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Laravel\Cache\CoatcheckRepository;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Console\AboutSection;
use Coatcheck\Laravel\Console\LocksCommand;
use Coatcheck\Laravel\Console\StatusCommand;
use Coatcheck\Laravel\RateLimiting\AtomicRateLimiter;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\CurrentRequest;
use Coatcheck\Laravel\Session\DefaultPrefix;
use Coatcheck\Laravel\Session\DualWriteSessionManager;
use Coatcheck\Laravel\Session\HandlerRegistry;
use Coatcheck\Laravel\Session\Labeler;
use Coatcheck\Laravel\Session\Payload;
use Coatcheck\Laravel\Session\RequestTracker;
use Illuminate\Cache\CacheManager;
use Illuminate\Cache\RateLimiter;
use Illuminate\Console\Scheduling\EventMutex as SchedulerMutex;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Foundation\Console\AboutCommand;
use Illuminate\Foundation\Http\Events\RequestHandled;
use Illuminate\Routing\Route;
use Illuminate\Session\SessionManager;
use Illuminate\Support\ServiceProvider;
use Mockery\LegacyMockInterface;

/**
 * Registers the `coatcheck` cache and session drivers and a default `coatcheck` cache store.
 */
final class CoatcheckServiceProvider extends ServiceProvider
{
    private const CONFIG = __DIR__ . '/../config/coatcheck.php';

    public function register(): void
    {
        $this->mergeConfigFrom(self::CONFIG, 'coatcheck');
        $config = $this->app->make('config');
        if (!$config->has('cache.stores.coatcheck')) {
            $config->set('cache.stores.coatcheck', ['driver' => 'coatcheck']);
        }
        $this->app->singleton(ClientRegistry::class, static function ($app): ClientRegistry {
            $config = $app->make('config');
            return new ClientRegistry($config->get('coatcheck.dsn'), $config->get('coatcheck.options', []));
        });
        $this->app->bindIf(ClientInterface::class, static fn ($app) => $app->make(ClientRegistry::class)->get());
        // Read the guard now, because Auth::shouldUse() overwrites the setting during a request.
        $labeler = new Labeler(
            $config->get('coatcheck.session.guard') ?? $config->get('auth.defaults.guard', 'web'),
            $config->get('coatcheck.session.label_key'),
        );
        // Not a service, so that Octane's clones of the application share it.
        $tracker = new RequestTracker($this->app);
        $this->app->instance(HandlerRegistry::class, new HandlerRegistry());
        $this->app->singleton(
            CoatcheckSessionHandler::class,
            static fn ($app) => self::resolveSessionHandler($app, $labeler, $tracker),
        );
        $this->app->bindIf(SchedulerMutex::class, EventMutex::class);
        // Laravel rebinds the driver closures to its managers, so they must not be static.
        $addCacheDriver = static function (mixed $cache): void {
            /** @psalm-suppress TypeDoesNotContainType Mockery is not installed */
            if (!$cache instanceof CacheManager || $cache instanceof LegacyMockInterface) {
                return; // a test double from Cache::swap() or Cache::shouldReceive()
            }
            $cache->extend('coatcheck', function ($app, array $settings) {
                return CoatcheckServiceProvider::createRepository($app, $settings);
            });
        };
        $this->callAfterResolving('cache', $addCacheDriver);
        // stancl/tenancy creates managers of its own, which have only Laravel's drivers.
        $this->callAfterResolving('globalCache', $addCacheDriver);
        $this->app->rebinding('cache', static fn ($app, $cache) => $addCacheDriver($cache));
        if (filled($config->get('coatcheck.migration.stage'))) {
            $this->app->extend('session', static fn (SessionManager $sessions) => DualWriteSessionManager::replaceDefault($sessions));
        }
        $this->callAfterResolving('session', static function (SessionManager $sessions): void {
            $sessions->extend('coatcheck', function ($app) {
                // After forgetDrivers(), the settings may be another tenant's.
                $app->forgetInstance(CoatcheckSessionHandler::class);
                return $app->make(CoatcheckSessionHandler::class);
            });
        });
        $this->app->extend(RateLimiter::class, static fn (RateLimiter $limiter) => AtomicRateLimiter::replaceDefault($limiter));
    }

    public function boot(): void
    {
        $this->publishes([self::CONFIG => $this->app->configPath('coatcheck.php')], 'coatcheck-config');
        $this->commands([StatusCommand::class, LocksCommand::class]);
        if (class_exists(AboutCommand::class) && $this->app->runningInConsole()) { // Laravel 9.21 or later
            AboutCommand::add('coatcheck', AboutSection::class);
        }
        Contention::register($this->app);
        $this->app->booted(WorkerHooks::register(...));
        $this->app->terminating($this->app->make(HandlerRegistry::class)->endRequest(...));
        $this->app->make('events')->listen(RequestHandled::class, static function (RequestHandled $event): void {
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

    /**
     * @internal
     *
     * @param array<string, mixed> $settings the store's entry in config/cache.php
     *
     * @throws \Coatcheck\InvalidArgumentException if the DSN or a client option is invalid
     */
    public static function createRepository(mixed $app, array $settings): CoatcheckRepository
    {
        $config = $app->make('config');
        // A store that names a connection was a Redis store itself. Any other stands in for "redis".
        $redis = isset($settings['connection']) ? $settings : $settings + ($config->get('cache.stores.redis') ?? []);
        $connection = $redis['connection'] ?? null;
        /** @psalm-suppress TooManyArguments Laravel 8 ignores the settings, which later versions take */
        $repository = new CoatcheckRepository(new CoatcheckStore(
            $app->make(ClientRegistry::class)->get($settings['dsn'] ?? null),
            (string) ($redis['prefix'] ?? $config->get('cache.prefix', '')),
            $config->get('cache.serializable_classes') ?? true,
            (bool) ($settings['evictable'] ?? true),
            RedisKeyspace::fromConnection($config, $connection),
            RedisKeyspace::fromConnection($config, $redis['lock_connection'] ?? $connection),
        ), $settings);
        if (($settings['events'] ?? true) && $app->bound(Dispatcher::class)) {
            $repository->setEventDispatcher($app->make(Dispatcher::class));
        }
        return $repository;
    }

    private static function resolveSessionHandler(mixed $app, Labeler $labeler, RequestTracker $tracker): CoatcheckSessionHandler
    {
        $config = $app->make('config');
        $settings = $config->get('coatcheck.session', []);
        $settings['prefix'] = blank($settings['prefix'] ?? null) ? DefaultPrefix::derive($config) : $settings['prefix'];
        // Never null, which would select php.ini's mode: Laravel's own drivers do not lock.
        $settings['locking'] = blank($settings['locking'] ?? null) ? false : $settings['locking'];
        $settings['ttl'] = max(1, 60 * $config->get('session.lifetime', 120));
        $settings['label_key'] = $labeler->keyPath();
        $settings['merge_keys'] = SessionOptions::joinMergeKeys(Payload::BOOKKEEPING_KEYS, $settings['merge_keys'] ?? []);
        $settings['serialization'] = $config->get('session.serialization', 'php');
        $settings['encrypter'] = $config->get('session.encrypt') ? $app->make('encrypter') : null;
        $stage = Stage::parseOptional($config->get('coatcheck.migration.stage'));
        $settings['stage'] = $stage;
        $client = $app->make(ClientRegistry::class)->get();
        $createHandler = static fn () => new CoatcheckSessionHandler(
            $client,
            new SessionOptions(array_intersect_key($settings, SessionOptions::DEFAULTS), stage: $stage),
            new CurrentRequest($settings['read_only'] ?? [], $settings['merge'] ?? [], $tracker),
            $app->make('log'),
            new Payload($settings['serialization'], $settings['encrypter']),
            $labeler,
        );
        return $app->make(HandlerRegistry::class)->selectHandler($settings, $createHandler);
    }
}
