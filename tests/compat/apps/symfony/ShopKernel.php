<?php

declare(strict_types=1);

namespace App;

use Coatcheck\Symfony\CoatcheckBundle;
use Coatcheck\Symfony\Session\SessionRegistry;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\PdoSessionHandler;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Routing\Loader\Configurator\RoutingConfigurator;
use Symfony\Contracts\Cache\ItemInterface;
use Symfony\Contracts\Cache\TagAwareCacheInterface;

/**
 * A minimal Symfony application that uses coatcheck for sessions, caching and locks.
 */
final class ShopKernel extends Kernel
{
    use MicroKernelTrait;

    public function registerBundles(): iterable
    {
        return [new FrameworkBundle(), new CoatcheckBundle()];
    }

    public function getProjectDir(): string
    {
        return __DIR__;
    }

    /** Performs an action of outcomes_test.go. */
    public function account(Request $request): Response
    {
        $account = new SymfonyAccount($request->getSession());
        if ($request->attributes->get('_route') === 'account_export' && is_file(__DIR__ . '/var/suggestion.php')) {
            require __DIR__ . '/var/suggestion.php'; // uses $request
        }
        return new Response($account->handle($request->query->all() + $request->request->all()));
    }

    /** Increments a session counter, sleeping ?hold milliseconds between read and write. */
    public function count(Request $request): Response
    {
        $session = $request->getSession();
        $count = $session->get('count', 0) + 1;
        usleep(1000 * $request->query->getInt('hold'));
        $session->set('count', $count);
        return new Response((string) $count);
    }

    /** Adds an item to the cart, then waits until ?concurrency requests have done so. */
    public function add(Request $request): Response
    {
        $item = $request->query->get('item');
        $request->getSession()->set("cart-$item", 1);
        touch(__DIR__ . "/var/barrier-$item");
        while (count(glob(__DIR__ . '/var/barrier-*')) < $request->query->getInt('concurrency')) {
            usleep(1000);
        }
        return new Response('added');
    }

    public function cart(Request $request): Response
    {
        $names = array_keys($request->getSession()->all());
        return new Response((string) count(preg_grep('~^cart-~', $names)));
    }

    /** Logs ?user in and regenerates the session ID, after waiting for the file ?until to exist. */
    public function login(Request $request): Response
    {
        $session = $request->getSession();
        $session->start();
        $before = $session->getId();
        while ($request->query->has('until') && !file_exists($request->query->get('until'))) {
            touch($request->query->get('until') . '.awaited');
            usleep(1000);
        }
        $session->set('user', $request->query->get('user'));
        $session->migrate(!$request->query->has('keep'));
        return new Response($before !== $session->getId() ? 'regenerated' : 'unchanged');
    }

    public function logout(Request $request): Response
    {
        $request->getSession()->start(); // otherwise invalidate() only clears the cookie
        $request->getSession()->invalidate();
        return new Response('logged out');
    }

    /** Writes the worker's PID to a file and holds the session until the worker is killed. */
    public function hang(Request $request): Response
    {
        $request->getSession()->get('count');
        file_put_contents(__DIR__ . '/var/holder.pid', getmypid() . "\n");
        sleep(50);
        return new Response('not killed');
    }

    /** Acquires a lock and returns its serialized key, so that another process can release it. */
    public function lock(LockFactory $locks): Response
    {
        $key = new Key('nightly report');
        $lock = $locks->createLockFromKey($key, 60, false);
        return new Response($lock->acquire() ? base64_encode(serialize($key)) : 'busy');
    }

    public function unlock(Request $request, LockFactory $locks): Response
    {
        $key = unserialize(base64_decode($request->query->get('key')), ['allowed_classes' => [Key::class]]);
        $lock = $locks->createLockFromKey($key, 60, false);
        if (!$lock->isAcquired()) {
            return new Response('not owner');
        }
        $lock->release();
        return new Response('released');
    }

    public function article(TagAwareCacheInterface $cache): Response
    {
        return new Response($cache->get('article', static function (ItemInterface $item): string {
            $item->tag(['articles'])->expiresAfter(60);
            return 'written at ' . hrtime(true);
        }));
    }

    /** Reads five cache entries, one at a time. */
    public function catalog(TagAwareCacheInterface $cache): Response
    {
        $products = array_map(static fn (int $id) => $cache->get("product$id", static fn () => $id), range(1, 5));
        return new Response(count($products) . ' products');
    }

    public function publish(TagAwareCacheInterface $cache): Response
    {
        return new Response($cache->invalidateTags(['articles']) ? 'published' : 'failed');
    }

    private function configureContainer(ContainerConfigurator $container): void
    {
        $container->extension('framework', [
            'secret' => 'test-secret',
            'http_method_override' => false,
            'session' => [
                'handler_id' => match (getenv('SHOP_SESSIONS')) {
                    'native' => null,
                    'file' => 'session.handler.native_file',
                    'redis' => 'redis://' . getenv('REDIS_SOCKET'),
                    'database' => 'app.pdo_sessions',
                    default => 'coatcheck.session_handler',
                },
                'save_path' => __DIR__ . '/var/sessions',
                'storage_factory_id' => 'session.storage.factory.native',
                'metadata_update_threshold' => getenv('SHOP_RENEWS_TIMESTAMP') ? 0 : 3600,
                // PdoSessionHandler's garbage collection can wait for the row of a login that a test has
                // paused. That request would hold up the reload of php-fpm, for which the test waits.
                'gc_probability' => getenv('SHOP_SESSIONS') === 'database' ? 0 : 1,
                'cookie_secure' => 'auto', 'cookie_samesite' => 'lax',
            ],
            'cache' => ['app' => 'cache.adapter.coatcheck_tag_aware'],
            'router' => ['utf8' => true],
        ]);
        $container->extension('coatcheck', [
            'dsn' => 'coatcheck://%env(COATCHECK_SOCKET)%',
            'lock' => ['default' => true],
            'session' => [
                'prefix' => getenv('COATCHECK_SESSION_PREFIX') ?: 'shop',
                'label_key' => 'user',
                'locking' => getenv('SHOP_LOCKING') ?: null,
                'merge_keys' => ['cart-*'],
            ],
        ]);
        $container->services()->set('app.pdo_sessions', PdoSessionHandler::class)->args([getenv('DATABASE_DSN')]);
        $container->services()->alias('app.sessions', SessionRegistry::class)->public();
        if (is_file(__DIR__ . '/coatcheck.yaml')) {
            require_once 'Symfony/Component/Yaml/autoload.php';
            $container->import(__DIR__ . '/coatcheck.yaml');
        }
    }

    private function configureRoutes(RoutingConfigurator $routes): void
    {
        $routes->add('account_export', '/account/export')->controller(['kernel', 'account']);
        $routes->add('account', '/account/{action}')->controller(['kernel', 'account']);
        $names = ['count', 'add', 'cart', 'login', 'logout', 'hang', 'lock', 'unlock', 'article', 'catalog', 'publish'];
        foreach ($names as $name) {
            $routes->add($name, "/$name")->controller(['kernel', $name]);
        }
    }
}
