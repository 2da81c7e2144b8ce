<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Docblocks;
use PHPUnit\Framework\TestCase;

final class ThrowsTagsTest extends TestCase
{
    /** Public methods that do not throw. All others must document their exceptions. */
    private const NON_THROWING = [
        'AboutSection' => ['__construct', '__invoke'],
        'Arguments' => ['toKey', 'toToken', 'toName', 'toTtlSeconds', 'toTtlParams', 'toLeaseSeconds', 'toWaitSeconds'],
        'AtomicRateLimiter' => ['__construct', 'replaceDefault'],
        'Baseline' => ['__construct', 'differsEvidently', 'compare'],
        'BucketLocator' => ['__construct', 'getPrefix', 'setPrefix', 'exchangeLockOrigins'],
        'Buckets' => ['__construct', 'name', 'buildFlushCalls'],
        'ClientRegistry' => ['__construct', 'useFake'],
        'CoatcheckLock' => ['__construct', 'toName'],
        'CoatcheckServiceProvider' => ['register', 'boot'],
        'CoatcheckSessionHandler' => [
            '__construct', 'fromStore', 'open', 'close', 'create_sid', 'prefix', 'lockingMode', 'lastError', 'servesCurrentTenant',
            'removeStaleCookies', 'expectWrite', 'findSession', 'gc', 'setExists', 'endRequest', '__destruct',
        ],
        'CoatcheckStore' => ['__construct', '__clone', 'flushStaleTags', 'hasSeparateLockStore', 'getPrefix', 'setPrefix', 'client'],
        'CoatcheckTagSet' => ['__construct', 'buildLookupCalls', 'buildRetainCalls', 'qualifyKey', 'tagKey'],
        'CoatcheckTaggedCache' => ['flushStale', 'getStore'],
        'Contention' => ['register', 'registerJobs'],
        'CreatesLimiters' => ['funnel', 'throttle'],
        'CurrentRequest' => ['__construct', 'isAbsent', 'identity', 'isRouted', 'findLockingMode', 'usesMergeMode', 'isOtherVisitor', 'session'],
        'Database' => ['fromConnection', 'makeRelative'],
        'DestroyedIds' => ['add', 'markReplaced', 'isReplaced'],
        'Draft' => ['__construct', 'isBookkeeping'],
        'DualWriteSessionHandler' => ['coatcheckHandler', 'setExists'],
        'FlushesLocks' => ['hasSeparateLockStore'],
        'Footprint' => ['find', 'findRecord', 'encode', 'add', 'mayHaveUsed', 'repeatOn'],
        'HandlerFactory' => ['__construct', 'endRequest'],
        'KeyPath' => ['overlapsAny', 'listParents', 'isEqualIn', 'isCovered', 'omit'],
        'KeyspaceClaims' => ['__construct', 'startDropping'],
        'LabeledGuard' => ['__construct', 'findLoginKey'],
        'Labeler' => ['__construct', 'formatId', 'isByGuard', 'findGuard', 'keyPath', 'find'],
        'LimiterTrait' => ['sleep'],
        'LockOrigins' => ['__construct', 'add', 'find'],
        'LockWaited' => ['__construct'],
        'OtherDevices' => ['listen', 'registerJetstreamForm'],
        'Overlap' => ['__construct', 'resolve'],
        'Payload' => [
            '__construct', 'format', 'hasOnlyBookkeeping', 'compare', 'equalsExceptBookkeeping', 'isOnlyNavigation', 'resolveConflict',
            'seal', 'decode',
        ],
        'RedisKeyspace' => ['__construct', 'fromConnection', 'nameSessions', 'nameServer', 'qualifyPrefix'],
        'Regeneration' => ['__construct', 'begin', 'expectsNewId', 'markWritten', 'releasePredecessors'],
        'RepositoryFactory' => ['addDriver'],
        'RequestTracker' => ['__construct', 'isHandlingRequest'],
        'Resolution' => ['__construct'],
        'SessionLog' => [
            '__construct', 'lastError', 'clear', 'reportRejection', 'reportLostKeys', 'reportLockTimeout', 'reportUnmarkedId',
            'reportUnpersisted',
        ],
        'SessionNamespace' => ['guessCurrent'],
        'SessionWriter' => ['__construct', 'expect'],
        'StaleCookies' => ['mark', 'clear', 'removeFrom'],
        'StoreSettings' => ['__construct', 'isEvictable', 'findPrefix', 'findKeyspaces'],
        'SwitchDetector' => ['explainSwitch', 'findSwitches'],
        'TagIndex' => ['generateId', 'bucket', 'itemKey', 'buildDeleteCalls', 'buildInsertCalls'],
        'TaggedStore' => ['__construct', 'tags', 'hasSeparateLockStore', 'getPrefix', '__call'],
        'Tenancy' => ['__construct', 'hasTenants', 'mayHaveSwitched', 'isSchedulerCentral', 'names', 'findApplication', 'findConfig'],
        'Tenant' => ['isNamedIn'],
        'TenantNames' => ['__construct', 'toSuffix'],
        'TracksUsage' => [
            'initialize', 'lastHandler', 'getHandler', 'setHandler', 'setId', 'migrate', 'ageFlashData', 'get', 'all', 'only', 'except',
            'pull', 'remove', 'put', 'push', 'forget', 'flush', '__call',
        ],
        'Usage' => [
            'unknown', 'addRead', 'addWrite', 'addPush', 'markSaved', 'hasReadEverything', 'mayHaveMutated', 'reads', 'writes', 'pushes',
        ],
        'Version' => ['__construct', 'fromAttributes', 'toAttributes', 'values'],
        'WorkerHooks' => ['register'],
    ];

    public function testPublicMethodsDocumentExceptions(): void
    {
        self::assertEquals(self::NON_THROWING, Docblocks::findMethodsWithoutThrows(dirname(__DIR__) . '/src'));
    }
}
