<?php

declare(strict_types=1);

// phpcs:disable PSR1.Methods.CamelCapsMethodName, Squiz.Classes.ValidClassName -- Moodle's names

namespace core\session;

/**
 * Stands in for the parent of the guide's class, and serves as the control. It reports the calls in
 * which Moodle deletes database rows.
 */
class file
{
    /** @var list<string> */
    public array $deleted = [];
    protected string $sessiondir;
    private bool $isWritable = false;

    public function __construct()
    {
        $this->sessiondir = $GLOBALS['CFG']->dataroot . '/sessions';
    }

    public function init()
    {
        session_module_name('files');
        session_save_path($this->sessiondir);
    }

    public function set_requires_write_lock($isWritable)
    {
        $this->isWritable = $isWritable;
    }

    public function requires_write_lock()
    {
        return $this->isWritable;
    }

    public function start()
    {
        return session_start();
    }

    public function write_close()
    {
        $this->isWritable ? session_write_close() : session_abort();
    }

    public function session_exists($id)
    {
        return is_file("$this->sessiondir/sess_$id");
    }

    public function destroy(string $id): bool
    {
        return $this->deleteFiles($id);
    }

    public function destroy_all(): bool
    {
        return $this->deleteFiles('*');
    }

    public function kill_session($id)
    {
        $this->deleteFiles($id);
    }

    public function kill_all_sessions()
    {
        $this->deleteFiles('*');
    }

    private function deleteFiles(string $pattern): bool
    {
        $this->deleted[] = $pattern;
        array_map(unlink(...), glob("$this->sessiondir/sess_$pattern"));
        return true;
    }
}
