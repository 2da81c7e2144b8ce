<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests\Support;

use Coatcheck\WordPress\ObjectCache;

/**
 * Emulates the cache calls of the WordPress options API. Options prefixed with "single" are not
 * autoloaded.
 *
 * The fake database is a directory with one file per option. update() and delete() yield between
 * the database write and the cache write, so that tests can interleave them.
 */
final class Options
{
    public function __construct(public readonly ObjectCache $cache, private readonly string $database)
    {
    }

    /** @return array<string, string> all options in the database */
    public function readDatabase(): array
    {
        $rows = [];
        foreach (glob("$this->database/*") as $file) {
            $rows[basename($file)] = @file_get_contents($file); // false if deleted concurrently
        }
        return array_filter($rows, 'is_string');
    }

    public function store(string $name, string $value): void
    {
        $file = tempnam(dirname($this->database), 'option');
        file_put_contents($file, $value);
        rename($file, "$this->database/$name");
    }

    public function get(string $name): string|false
    {
        $missing = $this->cache->get('notoptions', 'options');
        if (!is_array($missing)) {
            $missing = [];
            $this->cache->set('notoptions', $missing, 'options');
        }
        $value = isset($missing[$name]) ? false : $this->loadAllOptions()[$name] ?? $this->cache->get($name, 'options');
        if ($value !== false || isset($missing[$name])) {
            return $value;
        }
        $value = $this->readDatabase()[$name] ?? false;
        if ($value === false) {
            $this->cache->set('notoptions', $missing + [$name => true], 'options');
        } else {
            $this->cache->add($name, $value, 'options');
        }
        return $value;
    }

    /** @return \Generator<int, null> */
    public function update(string $name, string $value): \Generator
    {
        $isNew = $this->get($name) === false;
        $this->store($name, $value);
        yield;
        if (self::isAutoloaded($name)) {
            $this->cache->set('alloptions', [$name => $value] + $this->loadAllOptions(true), 'options');
        } else {
            $this->cache->set($name, $value, 'options');
        }
        $missing = $this->cache->get('notoptions', 'options');
        if ($isNew && isset($missing[$name])) {
            $this->cache->set('notoptions', array_diff_key($missing, [$name => true]), 'options');
        }
    }

    /** @return \Generator<int, null> */
    public function delete(string $name): \Generator
    {
        unlink("$this->database/$name");
        yield;
        $loaded = self::isAutoloaded($name) ? $this->loadAllOptions(true) : [];
        if (isset($loaded[$name])) {
            $this->cache->set('alloptions', array_diff_key($loaded, [$name => true]), 'options');
        } elseif (!self::isAutoloaded($name)) {
            $this->cache->delete($name, 'options');
        }
    }

    /** @return array<string, string> the autoloaded options */
    public function loadAllOptions(bool $force = false): array
    {
        $all = $this->cache->get('alloptions', 'options', $force);
        if (!is_array($all)) {
            $all = array_filter($this->readDatabase(), self::isAutoloaded(...), ARRAY_FILTER_USE_KEY);
            $this->cache->add('alloptions', $all, 'options');
        }
        return $all;
    }

    private static function isAutoloaded(string $name): bool
    {
        return !str_starts_with($name, 'single');
    }
}
