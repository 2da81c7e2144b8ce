<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests;

use Coatcheck\Client\Tests\Support\Docblocks;
use PHPUnit\Framework\TestCase;

final class ThrowsTagsTest extends TestCase
{
    /** Public methods that do not throw. All others must document their exceptions. */
    private const NON_THROWING = [
        'AdapterFactory' => ['__construct'],
        'BoundCoatcheckStore' => ['__construct'],
        'CoatcheckAdapterTrait' => ['prune'],
        'CoatcheckBundle' => ['boot', 'build'],
        'CoatcheckSessionHandler' => ['open', 'lastError', 'close', 'gc', 'findSession', 'deriveLabel', 'createSession'],
        'Configuration' => ['getConfigTreeBuilder'],
        'DsnServiceFactory' => ['chooseLockConnection', 'redirectToMemory', 'isCoatcheckDsn', 'splitDsn'],
        'DualWriteSessionHandler' => ['unwrap', 'validateId'],
        'Firewalls' => ['__construct', 'listIdentifierPaths'],
        'FrameworkPass' => ['process'],
        'InMemoryPass' => ['process'],
        'InMemoryStorage' => ['__construct'],
        'InMemoryStorageFactory' => ['__construct'],
        'LockName' => ['of'],
        'LocksCommand' => ['__construct'],
        'NamespacePin' => ['__construct'],
        'PinnedBucket' => ['__construct'],
        'RequestResetter' => ['reset'],
        'RouteListener' => ['__invoke'],
        'SemaphoreStore' => ['__construct'],
        'SessionPass' => ['process', 'findMarshaller'],
        'SessionRegistry' => ['__construct'],
        'StatusCommand' => ['__construct'],
        'TagAwarePoolsPass' => ['process', 'resolveClass'],
        'WaitCollector' => ['collect', 'getWaits', 'getTotalSeconds', 'getName', 'reset'],
    ];

    public function testPublicMethodsDocumentExceptions(): void
    {
        self::assertEquals(self::NON_THROWING, Docblocks::findMethodsWithoutThrows(dirname(__DIR__) . '/src'));
    }
}
