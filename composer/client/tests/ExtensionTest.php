<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Tests\Contract\TransportContract;
use PHPUnit\Framework\Attributes\Group;

/**
 * @group extension
 */
#[Group('extension')]
final class ExtensionTest extends TransportContract
{
    protected const OPTIONS = ['transport' => 'extension'];
}
