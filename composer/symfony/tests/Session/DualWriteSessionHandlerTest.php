<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Session\DualWriteSessionHandler;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\TestCase;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\NullSessionHandler;

final class DualWriteSessionHandlerTest extends TestCase
{
    use ClientTestTrait;

    public function testOnlyFilesRequireIdsThatAreFileNames(): void
    {
        $old = new class () extends NullSessionHandler {
            public function create_sid(): string // phpcs:ignore PSR1.Methods.CamelCapsMethodName
            {
                return 'tenant_1.' . bin2hex(random_bytes(16));
            }
        };
        $createCoatcheck = static fn () => new CoatcheckSessionHandler(self::client(), ['prefix' => 'shop']);
        $handler = DualWriteSessionHandler::wrap('shadow', $old, $createCoatcheck);

        foreach ([$old->create_sid(), str_repeat('a', 256)] as $id) {
            self::assertTrue($handler->validateId($id));
            $handler->close();
        }
    }
}
