<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\Migration\StoreGuard;
use PHPUnit\Framework\TestCase;

final class LogLimitTest extends TestCase
{
    public function testEachRequestOfWorkerLogsEachKindOnceForAllHandlers(): void
    {
        $guards = array_map(static fn () => new StoreGuard(Stage::Shadow, 'coatcheck'), range(1, 5));
        $file = tmpfile();
        $previous = ini_set('error_log', stream_get_meta_data($file)['uri']);
        for ($request = 0; $request < 2; $request++) {
            Client::endRequest();
            foreach ($guards as $guard) {
                $guard->run('write', 'abc', static fn () => false);
                $guard->logMissingSession('abc');
            }
        }
        ini_set('error_log', (string) $previous);

        $log = stream_get_contents($file);
        self::assertSame(2, substr_count($log, 'failed to write'));
        self::assertSame(2, substr_count($log, 'was missing'));
    }
}
