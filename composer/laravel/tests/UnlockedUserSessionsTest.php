<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

/** Repeats the tests of labels in the default mode. */
final class UnlockedUserSessionsTest extends UserSessionsTest
{
    protected ?bool $locking = null;
}
