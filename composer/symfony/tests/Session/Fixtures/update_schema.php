<?php

/**
 * Lets Doctrine update the schema of a database with a session table, and prints the remaining tables.
 */

declare(strict_types=1);

use Coatcheck\Symfony\Tests\Bundle\TestKernel;
use Doctrine\DBAL\DriverManager;
use Doctrine\ORM\EntityManager;
use Doctrine\ORM\ORMSetup;
use Doctrine\ORM\Tools\SchemaTool;
use Doctrine\ORM\Tools\ToolEvents;
use Symfony\Bridge\Doctrine\SchemaListener\PdoSessionHandlerSchemaListener;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\PdoSessionHandler;

require __DIR__ . '/../../autoload.php';
require_once 'Doctrine/ORM/autoload.php';
require_once 'Symfony/Bridge/Doctrine/autoload.php';

const LISTENER = 'doctrine.orm.listeners.pdo_session_handler_schema_listener';

$directory = $_GET['directory'];
$database = "$directory/database.sqlite";
(new PdoSessionHandler("sqlite:$database"))->createTable();

$config = [
    'framework' => ['session' => ['handler_id' => $_GET['handler']]],
    'coatcheck' => ['session' => ['prefix' => 'shop'], 'migration' => ['stage' => $_GET['stage'] ?? null]],
];
$kernel = new TestKernel($directory, $config, static function (ContainerBuilder $container) use ($database): void {
    $container->register('pdo', PdoSessionHandler::class)->addArgument("sqlite:$database");
    // As in DoctrineBundle, which Debian does not package.
    $container->register(LISTENER, PdoSessionHandlerSchemaListener::class)
        ->addArgument(new Reference('session.handler'))->setPublic(true);
});
$kernel->boot();

$connection = DriverManager::getConnection(['driver' => 'pdo_sqlite', 'path' => $database]);
$entityManager = new EntityManager($connection, ORMSetup::createAttributeMetadataConfiguration([], true, $directory));
$entityManager->getEventManager()->addEventListener(ToolEvents::postGenerateSchema, $kernel->getContainer()->get(LISTENER));
$schemaTool = new SchemaTool($entityManager);
$schemaTool->updateSchema([]);
echo json_encode($connection->createSchemaManager()->listTableNames());
