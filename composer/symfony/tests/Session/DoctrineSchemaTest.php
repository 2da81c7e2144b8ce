<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\TestCase;

/**
 * Doctrine keeps the session table only while its listener sees a PdoSessionHandler.
 */
final class DoctrineSchemaTest extends TestCase
{
    protected function setUp(): void
    {
        TestEnvironment::skipInQuickTier();
        foreach (['Doctrine/ORM/autoload.php', 'Symfony/Bridge/Doctrine/SchemaListener/PdoSessionHandlerSchemaListener.php'] as $file) {
            if (stream_resolve_include_path($file) === false) {
                self::markTestSkipped("requires Debian's packages of Doctrine ORM and of its bridge for Symfony 6.3 or later");
            }
        }
        TestEnvironment::requirePhpExtensions('pdo_sqlite');
    }

    public function testTableSurvivesEveryStage(): void
    {
        foreach ([null, '', ...array_column(Stage::cases(), 'value')] as $stage) {
            self::assertSame('["sessions"]', self::updateSchema('pdo', $stage), "stage \"$stage\"");
        }
    }

    public function testTableIsDroppedAfterMigration(): void
    {
        self::assertSame('[]', self::updateSchema('coatcheck.session_handler', null));
    }

    /** Returns the remaining tables as JSON. */
    private static function updateSchema(string $handlerId, ?string $stage): string
    {
        $directory = getenv('COATCHECK_TEST_DIR') . '/schema-' . bin2hex(random_bytes(4));
        mkdir($directory);
        $query = ['directory' => $directory, 'handler' => $handlerId, 'stage' => $stage];
        return CgiRequest::start(__DIR__ . '/Fixtures/update_schema.php', $query)->body();
    }
}
