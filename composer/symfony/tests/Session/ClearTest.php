<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Session\DualWriteSessionHandler;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\TestCase;
use Symfony\Bundle\FrameworkBundle\Command\SessionClearCommand;
use Symfony\Component\Console\Tester\CommandTester;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\NullSessionHandler;

/**
 * Tests the command session:clear, or before Symfony 8.2 the method that it calls.
 */
final class ClearTest extends TestCase
{
    use ClientTestTrait;

    public function testEndsOnlyTheSessionsOfTheApplication(): void
    {
        $prefix = self::uniqueName();
        $prefixes = [$prefix, "$prefix-staging", ''];
        $id = self::storeSession(...$prefixes);
        $handler = new CoatcheckSessionHandler(self::client(), ['prefix' => $prefix]);

        self::clear($handler);
        self::clear($handler); // no sessions are no error

        self::assertSame([false, true, true], array_map(static fn (string $prefix) => self::client()->sessionExists($id, $prefix), $prefixes));
    }

    public function testClearsBothStoresOfAMigration(): void
    {
        if (!class_exists(SessionClearCommand::class)) {
            self::markTestSkipped('requires Symfony 8.2');
        }
        foreach (['trial', 'shadow', 'live'] as $stage) {
            $prefix = self::uniqueName();
            $id = self::storeSession($prefix);
            $old = new class () extends NullSessionHandler {
                public bool $isCleared = false;

                public function clear(): void
                {
                    $this->isCleared = true;
                }
            };

            self::clear(self::migrate($stage, $old, $prefix));

            self::assertSame([true, false], [$old->isCleared, self::client()->sessionExists($id, $prefix)], $stage);
        }
    }

    public function testRefusesIfTheOldStoreWouldRestoreTheSessions(): void
    {
        $prefix = self::uniqueName();
        $id = self::storeSession($prefix);
        $handler = self::migrate('live', new \SessionHandler(), $prefix);

        $error = Thrown::by(static fn () => $handler->clear(), \LogicException::class);

        self::assertStringContainsString('finish the migration', $error->getMessage());
        self::assertTrue(self::client()->sessionExists($id, $prefix));
    }

    private static function migrate(string $stage, \SessionHandlerInterface $old, string $prefix): \SessionHandlerInterface
    {
        return DualWriteSessionHandler::wrap($stage, $old, static fn () => new CoatcheckSessionHandler(self::client(), ['prefix' => $prefix]));
    }

    private static function storeSession(string ...$prefixes): string
    {
        $id = bin2hex(random_bytes(16));
        foreach ($prefixes as $prefix) {
            self::client()->commitSession($id, self::client()->openSession($id, prefix: $prefix)->fencingToken, 'data', 60, prefix: $prefix);
        }
        return $id;
    }

    private static function clear(\SessionHandlerInterface $handler): void
    {
        if (!class_exists(SessionClearCommand::class)) {
            $handler->clear();
            return;
        }
        $tester = new CommandTester(new SessionClearCommand($handler));
        self::assertSame(0, $tester->execute(['--force' => true]), $tester->getDisplay());
    }
}
