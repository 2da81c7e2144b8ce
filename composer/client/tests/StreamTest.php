<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Tests\Contract\ClientContract;

final class StreamTest extends ClientContract
{
    protected const OPTIONS = ['transport' => 'stream'];
}
