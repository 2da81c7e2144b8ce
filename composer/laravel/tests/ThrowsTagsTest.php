<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Docblocks;
use PHPUnit\Framework\TestCase;

final class ThrowsTagsTest extends TestCase
{
    /** Public methods that do not throw. All others must document their exceptions. */
    private const NON_THROWING = [
        'Arguments' => ['toKey', 'toToken', 'toName', 'toTtlSeconds', 'toTtlParams', 'toLeaseSeconds', 'toWaitSeconds'],
        'AboutSection' => ['__construct', '__invoke'],
        'AtomicRateLimiter' => ['__construct', 'replaceDefault'],
        'ClientRegistry' => ['__construct'],
        'CoatcheckLock' => ['__construct', 'redactName'],
        'CoatcheckServiceProvider' => ['register', 'boot'],
        'CoatcheckSessionHandler' => [
            '__construct', 'fromStore', 'open', 'close', 'create_sid', 'prefix', 'lockingMode', 'lastError', 'removeStaleCookies', 'findSession', 'gc',
            'setExists', 'endRequest', '__destruct',
        ],
        'CoatcheckStore' => [
            '__construct', 'flushStaleTags', 'tags', 'lock', 'restoreLock', 'hasSeparateLockStore', 'getPrefix',
            'setPrefix', 'client', 'valuesBucket', 'locksBucket', 'tagsBucket',
        ],
        'CoatcheckTagSet' => ['__construct', 'buildLookupCalls', 'buildRetainCalls', 'qualifyKey', 'tagKey'],
        'CoatcheckTaggedCache' => ['flushStale', 'getStore'],
        'Contention' => ['register'],
        'CreatesLimiters' => ['funnel', 'throttle'],
        'CurrentRequest' => ['__construct', 'isAbsent', 'identity', 'isRouted', 'isReadOnly', 'usesMergeMode', 'isOtherVisitor', 'session'],
        'DefaultPrefix' => ['derive'],
        'DestroyedIds' => ['add', 'markReplaced', 'isReplaced', 'clear'],
        'DualWriteSessionHandler' => ['coatcheckHandler', 'setExists'],
        'FlushesLocks' => ['hasSeparateLockStore'],
        'HandlerRegistry' => ['__construct', 'selectHandler', 'endRequest'],
        'Labeler' => ['__construct', 'formatId', 'keyPath', 'find'],
        'LimiterTrait' => ['sleep'],
        'LockWaited' => ['__construct'],
        'Payload' => ['__construct', 'format', 'compare', 'equalsExceptBookkeeping', 'isOnlyNavigation', 'resolveConflict', 'decode'],
        'RedisKeyspace' => ['__construct', 'fromConnection', 'qualifyPrefix'],
        'ReplacedIds' => ['__construct'],
        'RequestTracker' => ['__construct', 'isHandlingRequest'],
        'TagIndex' => ['generateId', 'bucket', 'itemKey', 'buildDeleteCalls', 'buildInsertCalls'],
        'TaggedStore' => ['__construct', 'tags', 'hasSeparateLockStore', 'getPrefix', '__call'],
        'WorkerHooks' => ['register'],
    ];

    public function testPublicMethodsDocumentExceptions(): void
    {
        self::assertEquals(self::NON_THROWING, Docblocks::findMethodsWithoutThrows(dirname(__DIR__) . '/src'));
    }
}
