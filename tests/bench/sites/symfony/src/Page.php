<?php

declare(strict_types=1);

namespace App;

use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Contracts\Cache\CacheInterface;

/**
 * Reads ?reads cache entries, and increments a counter in the session.
 */
final class Page
{
    public function __construct(private readonly CacheInterface $cache)
    {
    }

    public function __invoke(Request $request): Response
    {
        $reads = $request->query->getInt('reads');
        for ($i = 0; $i < $reads; $i++) {
            $this->cache->get("product.$i", static fn (): array => ['sku' => str_repeat('s', 160), 'price' => 1999]);
        }
        $session = $request->getSession();
        $session->set('n', $session->get('n', 0) + 1);
        return new Response((string) $session->get('n'));
    }
}
