<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\WordPress\Settings;
use PHPUnit\Framework\TestCase;

final class SettingsTest extends TestCase
{
    public function testDsnAcceptsOptions(): void
    {
        foreach (['', 'unix://', 'coatcheck://'] as $scheme) {
            $settings = new Settings($scheme . Daemon::sharedSocket() . '?timeout=7', 'prefix');
            $settings->client()->ping();
            self::assertSame(Daemon::sharedSocket(), $settings->client()->getTransport()->socket());
        }
    }

    public function testDsnTimeoutOverridesDefault(): void
    {
        $this->expectException(\Coatcheck\InvalidArgumentException::class);
        (new Settings(Daemon::sharedSocket() . '?timeout=-1', 'prefix'))->client();
    }
}
