<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\WordPress\Tests\Support\CacheTestCase;

final class MultisiteTest extends CacheTestCase
{
    public function testSitesShareOnlyGlobalGroups(): void
    {
        $cache = $this->request(1);
        $cache->set('key', 'site 1');
        $cache->set('key', 'global', 'global-group');
        $cache->switch_to_blog(2);
        self::assertFalse($cache->get('key'));
        self::assertSame('global', $cache->get('key', 'global-group'));
        $cache->set('key', 'site 2');
        $cache->switch_to_blog('1');
        self::assertSame('site 1', $cache->get('key'));
        self::assertSame('site 2', $this->request(2)->get('key'));
        self::assertSame('global', $this->request(3)->get('key', 'global-group'));
        $single = $this->request();
        $single->set('key', 'value');
        $single->switch_to_blog(2);
        self::assertSame('value', $single->get('key'), 'switch_to_blog() is a no-op without multisite');
    }

    public function testFlushOfAnySiteFlushesNetwork(): void
    {
        foreach ([1, 2] as $flushingSite) {
            foreach ([1, 2, 12] as $site) {
                $this->request($site)->set('key', $site);
            }
            $this->request(1)->set('key', 'global', 'global-group');
            self::assertTrue($this->request($flushingSite)->flush());
            foreach ([1, 2, 12] as $site) {
                self::assertFalse($this->request($site)->get('key'));
            }
            self::assertFalse($this->request(2)->get('key', 'global-group'));
        }
    }

    public function testFlushGroupAppliesToAllSites(): void
    {
        $cache = $this->request(2);
        $cache->set('key', 2, 'g');
        $cache->switch_to_blog(1);
        $cache->set('key', 1, 'g');
        $cache->set('key', 'global', 'users');
        $cache->flush_group('g');
        self::assertFalse($cache->get('key', 'g'));
        $cache->switch_to_blog(2);
        self::assertFalse($cache->get('key', 'g'));
        self::assertSame('global', $this->request(1)->get('key', 'users'));
        $cache->flush_group('users');
        self::assertFalse($this->request(1)->get('key', 'users'));
    }

    public function testInstallationsSharingDaemonAreIsolated(): void
    {
        $cache = $this->request();
        $cache->set('key', 'ours');
        $prefix = $this->prefix;
        $this->prefix = "$prefix-other";
        self::assertFalse($this->request()->get('key'));
        $this->request()->set('key', 'theirs');
        $this->request()->flush();
        $this->prefix = $prefix;
        self::assertSame('ours', $this->request()->get('key'));
    }

    public function testResetClearsOnlyNonGlobalGroups(): void
    {
        $cache = $this->request(1);
        $cache->set('key', 'old');
        $cache->set('key', 'global', 'users');
        $this->request(1)->set('key', 'new');
        $this->request(1)->set('key', 'new', 'users');
        $cache->reset();
        self::assertSame('new', $cache->get('key'));
        self::assertSame('global', $cache->get('key', 'users'));
    }
}
