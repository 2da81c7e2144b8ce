<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Tests\Support\ChildProcess;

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
}
