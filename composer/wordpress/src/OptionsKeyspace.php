<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * A group in which core caches options. Each has entries that summarize the others, and that core
 * overwrites whole: see AllOptions and NotOptions.
 */
final class OptionsKeyspace extends Keyspace
{
    public const GROUPS = ['options' => true, 'site-options' => true];

    /** @param AllOptions $allOptions like $notOptions, shared by all sites */
    public function __construct(
        string $site,
        string $group,
        Connection $connection,
        Codec $codec,
        Fills $fills,
        private readonly AllOptions $allOptions,
        private readonly NotOptions $notOptions,
    ) {
        parent::__construct($site, $group, $connection, $codec, $fills);
    }

    /** After a miss, the result includes the list of missing options, unless the local cache has it. */
    public function load(array $keys, bool $force, array $local): array
    {
        $summaries = [];
        $options = [];
        foreach ($keys as $key) {
            if ($this->isAllOptions($key)) {
                $summaries[$key] = $this->allOptions->read($this, $force);
            } elseif (NotOptions::isList($this, $key)) {
                $summaries[$key] = $this->notOptions->read($this, (string) $key);
            } else {
                $options[] = $key;
            }
        }
        $values = $options === [] ? [] : parent::load($options, $force, $local);
        foreach (array_keys($values, null, true) as $key) {
            $list = NotOptions::findList($this, $key);
            // When it primes options, core reads their list after them, but before the database.
            if ($list !== null && !array_key_exists($list, $local) && !array_key_exists($list, $summaries)) {
                $summaries[$list] = $this->notOptions->read($this, $list);
            }
            $this->notOptions->noteMiss($this, $key);
        }
        return $values + $this->decode($summaries);
    }

    public function write(WriteMode $mode, array $values, Ttl $ttl, array $local): array
    {
        $lists = array_filter($values, fn (int|string $key): bool => NotOptions::isList($this, $key) && !$this->isWithheld($key), ARRAY_FILTER_USE_KEY);
        foreach ($lists as $list => $names) {
            if ($mode->allows(exists: array_key_exists($list, $local))) {
                $this->notOptions->write($this, (string) $list, $names);
                WriteWatcher::current()?->transactions->open()?->noteWrite($this, $list, $mode, WriteOutcome::Stored);
            }
        }
        $values = array_diff_key($values, $lists);
        $overwritesAll = $mode !== WriteMode::Add && array_key_exists(AllOptions::KEY, $values) && $this->isAllOptions(AllOptions::KEY);
        if ($overwritesAll) {
            $this->allOptions->noteUpdate($this, (array) ($local[AllOptions::KEY] ?? []), (array) $values[AllOptions::KEY]);
            $this->noteInvalidations([AllOptions::KEY]); // another update can make a reader reload it before the commit
        }
        $outcomes = parent::write($mode, $values, $ttl, $local);
        if ($mode !== WriteMode::Add) {
            $this->unlist($values);
        }
        return $outcomes + array_fill_keys(array_keys($lists), WriteOutcome::Local);
    }

    public function delete(array $keys): ?array
    {
        $deleted = parent::delete($keys);
        $this->unlist(array_fill_keys($keys, null));
        return $deleted;
    }

    protected function deleteCorrupt(int|string $key, string $raw): void
    {
        if ($this->isAllOptions($key)) { // $raw lacks its revision
            $this->call('kv.del', $key);
        } else {
            parent::deleteCorrupt($key, $raw);
        }
    }

    /** An entry can hold a lease instead of a value. */
    protected function declineStillCached(array $keys): array
    {
        return [];
    }

    protected function buildSet(WriteMode $mode, int|string $key, string $encoded, Ttl $ttl, ?int $readAfter): array
    {
        if (!$this->isAllOptions($key)) {
            return parent::buildSet($mode, $key, $encoded, $ttl, $readAfter);
        }
        $swap = match ($mode) {
            WriteMode::Add => $this->allOptions->buildAdd($this, $encoded),
            WriteMode::Set => $this->allOptions->buildOverwrite($this, $encoded),
            WriteMode::Replace => null,
        };
        return $swap === null ? ['kv.del', []] : ['kv.set', $swap + $ttl->toParams()];
    }

    /**
     * Removes the options that were just overwritten or invalidated from their lists of missing options.
     *
     * @param array<array-key, mixed> $values by key
     */
    private function unlist(array $values): void
    {
        $names = [];
        foreach ($values as $key => $value) {
            $list = NotOptions::findList($this, $key);
            if ($list !== null && $list !== $key) {
                $names[$list] ??= [];
                $names[$list] += $this->isAllOptions($key) ? (array) $value : [NotOptions::nameOf($this, $key) => true];
            }
        }
        $this->noteInvalidations(array_keys($names)); // until the commit, others find a new option missing
        foreach ($names as $list => $written) {
            $this->notOptions->remove($this, $list, $written);
        }
    }

    private function isAllOptions(int|string $key): bool
    {
        return $key === AllOptions::KEY && $this->group === 'options';
    }
}
