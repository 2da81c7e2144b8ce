<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\BusyException;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Thrown;

trait ForkCases
{
    public function testForkedChildUsesItsOwnConnection(): void
    {
        $this->client->set('who', 'parent');
        $child = ChildProcess::fork(function (): array {
            $seen = [];
            for ($i = 0; $i < 200; $i++) {
                $this->client->set("child$i", "c$i");
                $seen[] = $this->client->get("child$i") === "c$i" && $this->client->get('who') === 'parent';
            }
            return array_unique($seen);
        });
        for ($i = 0; $i < 200; $i++) {
            $this->client->set("parent$i", "p$i");
            self::assertSame("p$i", $this->client->get("parent$i"));
        }
        self::assertSame([true], $child->wait());
    }

    public function testDetachedLockOutlivesItsProcess(): void
    {
        $name = self::uniqueName('lock');
        ChildProcess::fork(fn () => $this->client->acquireLock($name, 'token', 60))->wait();
        $busy = Thrown::by(fn () => $this->client->acquireLock($name, 'other', 60, 0.1), BusyException::class);
        self::assertGreaterThanOrEqual(100, $busy->getDetails()['waited_ms']);
        $this->client->renewLock($name, 'token', 600);
        $held = array_column($this->client->heldLocks(), null, 'name')[$name];
        self::assertGreaterThan(60_000, $held['holders'][0]['lease_left_ms']);
        self::assertTrue($this->client->releaseLock($name, 'token'));
    }
}
