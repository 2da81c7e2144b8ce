<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Client\Tests\Support\TestEnvironment;

/**
 * Tests what concerns only migrate(). MigrationTest has the rules that it shares with the extension.
 */
final class MigrationOfOwnHandlerTest extends MigrationTestCase
{
    public function testOldStoreIsNotWrittenAfterFailedRead(): void
    {
        $this->useStore('php');
        file_put_contents($this->locateFile(), 'n|i:7;');

        self::assertSame('1', $this->start('live', 'count', ['quirk' => 'unreadable'])->body());
        self::assertSame('n|i:7;', $this->readOldStore());
    }

    public function testSecondaryFailsNoRequestSetsNoCookieAndLeaksNoSecret(): void
    {
        $this->useStore('php');
        foreach (['false', 'warning', 'exception'] as $index => $fault) {
            $request = $this->start('live', 'count', ['quirk' => $fault]);

            self::assertSame((string) ($index + 1), $request->body());
            self::assertStringNotContainsString('Set-Cookie', $request->wait());
            self::assertSame($index + 1, substr_count($this->readLog(), 'failed to write session'));
        }
        self::assertDoesNotMatchRegularExpression('/' . self::ID . '|n\|i:|secret/', $this->readLog());
    }

    public function testLogoutIsRepeatedIfSessionReappearsInOldStore(): void
    {
        $this->useStore('php');

        $this->start('live', 'destroy', ['quirk' => 'revived'])->wait();

        $this->assertBothStoresHave(null);
        self::assertSame('', $this->readLog());
    }

    public function testShadowKeepsIdsOfSiteHandler(): void
    {
        $this->useStore('php');
        $this->ini['session.use_strict_mode'] = '1';
        $this->query['quirk'] = 'custom-ids';
        $id = self::parseCookie($this->start('shadow', 'count', id: ''));

        self::assertStringStartsWith('site_', $id);
        self::assertSame('2', $this->start('shadow', 'count', id: $id)->body());
        self::assertStringContainsString('invalid session ID', $this->readLog());
    }

    public function testHandlerWithoutValidationAcceptsSameIdsAsAlone(): void
    {
        $this->useStore('php');
        $this->ini['session.use_strict_mode'] = '1';
        $this->query['handler'] = 'minimal';

        self::assertSame($this->start('before', 'count', id: 'other')->wait(), $this->start('shadow', 'count')->wait());
    }

    public function testBuiltInHandlersAreLeftToExtension(): void
    {
        $this->useStore('php');
        foreach (['missing', 'built-in', 'subclass'] as $handler) {
            self::assertMatchesRegularExpression(
                '/save_handler = coatcheck_migration.*coatcheck.migration_handler.*coatcheck.migration_stage.*coatcheck.prefix/',
                $this->start('trial', '', ['handler' => $handler])->wait(),
            );
        }
    }

    public function testMigrationOfExtensionIsReplacedButNeverWrapped(): void
    {
        $this->useStore('php');
        $this->ini += Ini::extension($this->daemon->socket) + [
            'session.save_handler' => 'coatcheck_migration',
            'coatcheck.migration_handler' => 'files',
            'coatcheck.migration_stage' => 'trial',
        ];

        self::assertSame('1', $this->start('shadow', 'count')->body());
        $this->assertBothStoresHave('n|i:1;');
        self::assertStringContainsString('already migrates', $this->start('shadow', '', ['handler' => 'decorator'])->wait());
    }

    public function testPrefixIsRequired(): void
    {
        $this->useStore('php');
        unset($this->ini['coatcheck.prefix']);
        $send = fn (array $options) => $this->request('migrate', self::ID, $this->buildQuery('live', 'count'), $options, $this->ini);

        self::assertStringContainsString('migrate() requires the option', $send([])->wait());
        self::assertStringContainsString('migrate() requires the option', $send(['prefix' => ''])->wait());
        self::assertSame(['1', '1'], [$send(['prefix' => 'shop'])->body(), $send(['prefix' => 'blog'])->body()]);
    }

    public function testUnusableSetupsAreRejected(): void
    {
        $this->useStore('php');
        $this->ini += Ini::extension($this->daemon->socket) + ['session.save_handler' => 'coatcheck'];
        self::assertStringContainsString('from coatcheck to itself', $this->start('trial', '', ['handler' => 'decorator'])->wait());
        $this->ini['session.auto_start'] = '1';
        self::assertStringContainsString('turn session.auto_start off', $this->start('live', '')->wait());
    }

    /** A handler's database connection may close in a destructor. */
    public function testShutdownFunctionWritesBeforeDestructors(): void
    {
        $this->useStore('php');
        $this->start('shadow', 'register-shutdown,count,count-in-destructor')->wait();
        $this->assertBothStoresHave('n|i:1;');
    }

    public function testEqualVersionsShareTheirMemory(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore('php');
        $bytes = 4 << 20;
        file_put_contents($this->locateFile(), 'large|' . serialize(str_repeat('x', $bytes)));
        $this->start('shadow', '')->wait();

        $measure = fn (string $stage) => (int) $this->start($stage, 'print-memory')->body();
        self::assertEqualsWithDelta($measure('before'), $measure('shadow'), $bytes / 2);
    }
}
