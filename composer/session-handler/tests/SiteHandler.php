<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

/**
 * A site's own handler, which encodes its files, takes no lock and generates its own IDs.
 */
final class SiteHandler implements \SessionHandlerInterface, \SessionIdInterface
{
    /** @param string $fault "none", "unreadable", or how writes fail: "false", "warning" or "exception" */
    public function __construct(private readonly string $fault)
    {
    }

    public function open(string $path, string $name): bool
    {
        return true;
    }

    public function close(): bool
    {
        return true;
    }

    public function create_sid(): string // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        return 'site_' . bin2hex(random_bytes(16));
    }

    public function validateId(string $id): bool
    {
        return is_file(self::locate($id));
    }

    public function read(string $id): string|false
    {
        if ($this->fault === 'unreadable') {
            return false;
        }
        setcookie('old_store', 'read');
        return is_file(self::locate($id)) ? base64_decode(file_get_contents(self::locate($id))) : '';
    }

    public function write(string $id, string $data): bool
    {
        return match ($this->fault) {
            'none', 'unreadable' => file_put_contents(self::locate($id), base64_encode($data)) !== false,
            'false' => false,
            'warning' => file_put_contents("/nonexistent/$id?auth=secret", $data),
            'exception' => throw new \RuntimeException("query with $data", 0, new \Exception("key $id\nrow with $data")),
        };
    }

    public function destroy(string $id): bool
    {
        return !is_file(self::locate($id)) || unlink(self::locate($id));
    }

    public function gc(int $max_lifetime): int
    {
        return 0;
    }

    private static function locate(string $id): string
    {
        return session_save_path() . "/encoded_$id";
    }
}
