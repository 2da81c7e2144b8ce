<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Tests\Contract\TransportContract;

final class StreamTest extends TransportContract
{
    protected const OPTIONS = ['transport' => 'stream'];
}
