<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\SessionHandle;
use PHPUnit\Framework\Attributes\DataProvider;

/** Runs the same script with only Composer, with the native handler, and with both installed. */
final class UserSessionsTest extends SessionTestCase
{
    /** @var array<string, string> */
    private array $ini = [];

    /** @return iterable<string, array{array<string, string>}> */
    public static function handlers(): iterable
    {
        yield 'package' => [[]];
        if (extension_loaded('coatcheck')) {
            yield 'native' => [['session.save_handler' => 'coatcheck']];
        }
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testListsAndEndsTheSessionsOfOneUser(array $ini): void
    {
        $this->ini = $ini;
        $labels = ['phone' => 'alice', 'laptop' => 'alice', 'tablet' => 'alice', 'tv' => 'bob'];
        foreach ($labels as $id => $label) {
            self::assertTrue($this->call('label', [$label], $id));
        }
        $rows = array_column($this->call('list', ['alice'], 'phone'), null, 'handle');
        self::assertCount(3, $rows);
        $phone = $rows[SessionHandle::of('phone')];
        self::assertEqualsWithDelta(1_440_000, $phone['ttl_ms'], 120_000);
        unset($phone['handle'], $phone['ttl_ms']);
        self::assertSame(['current' => true, 'locked' => true, 'size' => 6], $phone);
        self::assertFalse($rows[SessionHandle::of('laptop')]['current']);

        self::assertFalse($this->call('end', ['alice', SessionHandle::of('tv')]));
        self::assertFalse($this->call('end', ['alice', ''], 'phone'));
        self::assertTrue($this->call('end', ['alice', SessionHandle::of('tablet')]));
        self::assertNull($this->readStoredData('tablet'));

        self::assertSame(1, $this->call('end_others', ['alice'], 'phone', ['close' => '1']));
        self::assertNull($this->readStoredData('laptop'));
        self::assertNotNull($this->readStoredData('phone'));

        self::assertSame(1, $this->call('end_all', ['alice'], 'phone', ['close' => '1']));
        self::assertNull($this->readStoredData('phone'));
        self::assertNotNull($this->readStoredData('tv'));
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testOtherSitesAreNotAffected(array $ini): void
    {
        // The scripts run as the daemon's user, who may access the sessions of all pool users.
        $this->client->call('hello', ['version' => 1, 'user' => 'nobody']);
        $this->client->call('session.commit', ['id' => 'phone', 'data' => 'x', 'ttl_ms' => 600_000, 'label' => 'alice']);

        $savePaths = ['', '/srv/shop', '/srv/blog', "unix://{$this->daemon->socket}?prefix=wiki"];
        foreach ($savePaths as $savePath) {
            $this->ini = $ini + ['session.save_path' => $savePath];
            self::assertTrue($this->call('label', ['alice'], 'phone'));
        }
        foreach ($savePaths as $savePath) {
            $this->ini = $ini + ['session.save_path' => $savePath];
            self::assertCount(1, $this->call('list', ['alice']), $savePath);
            self::assertSame(1, $this->call('end_all', ['alice']), $savePath);
            self::assertFalse($this->call('end', ['alice', SessionHandle::of('phone')]), $savePath);
        }
        self::assertSame('x', $this->readStoredData('phone'));
    }

    /** @dataProvider handlers */
    #[DataProvider('handlers')]
    public function testErrorsAreNotReportedAsNoSessions(array $ini): void
    {
        $this->ini = $ini;
        self::assertSame(\ValueError::class, $this->call('end_all', ['']));
        self::assertSame(\ValueError::class, $this->call('list', [str_repeat('x', 256)]));
        self::assertSame(\ValueError::class, $this->call('label', [str_repeat('x', 256)], 'phone'));
        self::assertSame(\Error::class, $this->call('end_all', ['alice'], query: ['files' => '1']));
        $this->ini += ['session.save_path' => 'unix:///nonexistent.sock'];
        self::assertSame(\Coatcheck\Exception::class, $this->call('list', ['alice']));
        self::assertSame(\Coatcheck\Exception::class, $this->call('end_others', ['alice']));
    }

    public function testHandleMatchesDaemon(): void
    {
        self::assertSame('ce146e03ef168d7e', $this->call('handle', ['abc']));
    }

    /**
     * @param list<string> $arguments
     * @param array<string, string> $query
     */
    private function call(string $function, array $arguments, string $id = '', array $query = []): mixed
    {
        $query += ['function' => $function, 'arguments' => $arguments];
        $body = $this->request('user', $id, $query, ini: $this->ini)->body();
        self::assertJson($body, $body);
        return json_decode($body, true);
    }
}
