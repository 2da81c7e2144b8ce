<?php

declare(strict_types=1);

namespace App;

use Doctrine\DBAL\DriverManager;
use Doctrine\Persistence\ConnectionRegistry;

/**
 * Provides one connection, to SQLite.
 */
final class Connections implements ConnectionRegistry
{
    public function getDefaultConnectionName(): string
    {
        return 'default';
    }

    public function getConnection(?string $name = null): object
    {
        return DriverManager::getConnection(['driver' => 'pdo_sqlite', 'path' => dirname(__DIR__) . '/var/database.sqlite']);
    }

    public function getConnections(): array
    {
        return ['default' => $this->getConnection()];
    }

    public function getConnectionNames(): array
    {
        return ['default' => 'default'];
    }
}
