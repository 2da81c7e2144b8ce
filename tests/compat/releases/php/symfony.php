<?php

/**
 * The sample of coatcheck/symfony, through the services of its bundle.
 */

declare(strict_types=1);

use Coatcheck\Symfony\Tests\Bundle\TestKernel;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\NativeSessionStorage;
use Symfony\Component\Semaphore\SemaphoreFactory;

require "$root/composer/symfony/tests/autoload.php";

$kernel = new TestKernel(getcwd(), [
    'coatcheck' => ['cache' => ['max_lifetime' => LIFETIME_SECONDS], 'session' => ['prefix' => 'symfony', 'ttl' => LIFETIME_SECONDS]],
    'framework' => ['cache' => [
        'prefix_seed' => 'sample', // the default is the project's directory
        'pools' => [
            'plain' => ['adapter' => 'cache.adapter.coatcheck', 'public' => true],
            'tagged' => ['adapter' => 'cache.adapter.coatcheck_tag_aware', 'public' => true],
        ],
    ]],
], static function (ContainerBuilder $container): void {
    foreach (['lock.factory', 'semaphore.store', 'session_handler'] as $service) {
        $container->setAlias("sample.$service", "coatcheck.$service")->setPublic(true);
    }
});
$kernel->boot();
$services = $kernel->getContainer();

// Each run has another project directory, as after a deploy. Since 0.3, a pool of state outlives that.
mkdir('release');
$deployedKernel = new TestKernel(getcwd() . '/release', [
    'coatcheck' => ['cache' => ['bucket' => 'deployed', 'max_lifetime' => LIFETIME_SECONDS, 'non_evictable_pools' => ['state']]],
    'framework' => ['cache' => ['pools' => ['state' => ['adapter' => 'cache.adapter.coatcheck', 'public' => true]]]],
], static fn () => null);
$deployedKernel->boot();
$state = $deployedKernel->getContainer()->get('state');

$session = new Session(new NativeSessionStorage(['use_cookies' => 0, 'use_strict_mode' => 0], $services->get('sample.session_handler')));
$session->setId(sample_session_id('symfony'));
$lock = $services->get('sample.lock.factory')->createLock('report', LIFETIME_SECONDS, autoRelease: false);
$semaphore = (new SemaphoreFactory($services->get('sample.semaphore.store')))
    ->createSemaphore('slots', limit: 3, weight: 2, ttlInSecond: LIFETIME_SECONDS, autoRelease: false);

return [
    'write' => static function () use ($services, $state, $session, $lock, $semaphore): void {
        $tagged = $services->get('tagged');
        foreach (sample_values() as $key => $value) {
            $services->get('plain')->save($services->get('plain')->getItem($key)->set($value));
            $tagged->save($tagged->getItem($key)->set($value)->tag(['kept', 'both']));
        }
        $tagged->save($tagged->getItem('invalidated')->set('stale')->tag(['invalidated', 'both']));
        $tagged->invalidateTags(['invalidated']);
        $state->save($state->getItem('link')->set('used'));
        $lock->acquire();
        $semaphore->acquire();
        $session->replace(sample_values());
        $session->save();
    },
    'read' => static function () use ($services, $state, $session, $lock, $semaphore): iterable {
        $tagged = $services->get('tagged');
        foreach (array_keys(sample_values()) as $key) {
            yield "plain $key" => $services->get('plain')->getItem($key)->get();
            yield "tagged $key" => $tagged->getItem($key)->get();
            yield "session $key" => $session->get($key);
        }
        yield 'invalidated earlier' => $tagged->getItem('invalidated')->get();
        $tagged->invalidateTags(['both']);
        yield 'invalidated now' => $tagged->getItem('text')->get();
        yield 'state in another directory' => $state->getItem('link')->get();
        yield 'lock is free' => $lock->acquire();
        yield 'semaphore has room' => $semaphore->acquire();
    },
];
