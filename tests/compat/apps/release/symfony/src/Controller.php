<?php

declare(strict_types=1);

namespace App;

use Psr\Cache\CacheItemPoolInterface;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Component\Lock\LockFactory;

/**
 * Uses the session, and the cache pools and the named lock that the guide configures.
 */
final class Controller
{
    public function __invoke(
        Request $request,
        CacheItemPoolInterface $cache,
        CacheItemPoolInterface $elsewhere,
        LockFactory $invoiceLockFactory,
    ): Response {
        $session = $request->getSession();
        $session->set('count', $session->get('count', 0) + 1);
        return new Response(implode(' ', [
            $session->get('count'),
            self::increment($cache),
            self::increment($elsewhere),
            $invoiceLockFactory->createLock('report', 600, false)->acquire() ? 'acquired' : 'busy',
        ]));
    }

    private static function increment(CacheItemPoolInterface $pool): int
    {
        $item = $pool->getItem('count');
        $pool->save($item->set($item->get() + 1));
        return $item->get();
    }
}
