<?php

// Prepended to every request of a pool that migrates with the Composer package. The site's own handler
// uses the same files and locks as PHP's.

declare(strict_types=1);

require_once __DIR__ . '/../../packages/bootstrap.php';

Coatcheck\Session\migrate(get_cfg_var('coatcheck.migration_stage'), [], new class () implements SessionHandlerInterface {
    /** @var resource|null */
    private $file = null;

    public function open(string $path, string $name): bool
    {
        return $this->close();
    }

    public function close(): bool
    {
        $this->file = null;
        return true;
    }

    public function validateId(string $id): bool
    {
        return file_exists(self::locate($id));
    }

    public function read(string $id): string
    {
        $this->file ??= fopen(self::locate($id), 'c+');
        flock($this->file, LOCK_EX);
        return stream_get_contents($this->file, offset: 0);
    }

    public function write(string $id, string $data): bool
    {
        ftruncate($this->file, 0);
        rewind($this->file);
        return fwrite($this->file, $data) === strlen($data);
    }

    public function destroy(string $id): bool
    {
        return !file_exists(self::locate($id)) || unlink(self::locate($id));
    }

    public function gc(int $max_lifetime): int
    {
        return 0;
    }

    private static function locate(string $id): string
    {
        return session_save_path() . "/sess_$id";
    }
});
