<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Conflict;

use Coatcheck\Laravel\Session\Tracking\Footprint;
use Coatcheck\Laravel\Session\Tracking\KeyPath;
use Coatcheck\Laravel\Session\Tracking\Usage;
use Illuminate\Support\Arr;

/**
 * Decides what to store without locking, if this request has changed $base to $ours, and others have
 * meanwhile changed it to $theirs.
 *
 * If neither side has written what the other has used, their order does not matter, so our writes are
 * repeated on their result. Otherwise one side stays whole: a mixture could pair one user's name with
 * another's verification.
 *
 * @internal
 */
final class Overlap
{
    private const LOGIN_KEY = '/^login_.+_[0-9a-f]{40}$/D';
    private const AUTHENTICATION_KEY = '/^(?:_token$|password_hash_|login_.+_[0-9a-f]{40}$)/D';

    /** What Laravel flashes for an invalid form. It is only displayed. */
    private const FORM_KEYS = ['errors', '_old_input'];

    /** @var list<string> the top-level keys in which our lasting data differs from the base */
    private readonly array $ourKeys;

    /** @var list<string> the same for theirs */
    private readonly array $theirKeys;

    /** @var array<mixed> by path, what this request has flashed, as opposed to kept by reflash() */
    private readonly array $flashed;

    /** @var list<string> the patterns of the paths on which nothing else depends */
    private readonly array $independent;

    /** @param list<string> $mergeKeys */
    public function __construct(
        private readonly Version $base,
        private readonly Version $ours,
        private readonly Version $theirs,
        private readonly Usage $usage,
        array $mergeKeys,
    ) {
        $this->ourKeys = self::listChangedKeys($base->lasting, $ours->lasting);
        $this->theirKeys = self::listChangedKeys($base->lasting, $theirs->lasting);
        $this->flashed = Arr::only($ours->flash, [...self::listChangedKeys($base->flash, $ours->flash), ...$usage->writes()]);
        $this->independent = [...$mergeKeys, ...self::FORM_KEYS];
    }

    public function resolve(): Resolution
    {
        if ($this->ourKeys === [] && $this->listMessages() === []) {
            return new Resolution($this->complete($this->theirs, $this->theirs->lasting, $this->theirs->footprint));
        }
        return $this->merge() ?? ($this->prefersTheirs() ? $this->keepTheirs() : $this->keepOurs());
    }

    private function merge(): ?Resolution
    {
        $writes = $this->selectLasting($this->usage->writes());
        $pushes = $this->selectLasting($this->usage->pushes());
        // What the writes do not explain was changed in place, as an object can be.
        $mutated = self::listChangedKeys($this->repeat($writes, $pushes, $this->base->lasting), $this->ours->lasting);
        if ($this->hasReadTheirChanges($mutated) || $this->hasWrittenWhatTheyUsed([...$writes, ...$pushes, ...$mutated])) {
            return null;
        }
        $lasting = $this->repeat([...$writes, ...$mutated], $pushes, $this->theirs->lasting);
        $footprint = $this->ours->footprint->repeatOn($this->theirs->footprint, $this->base->footprint);
        return new Resolution($this->complete($this->ours, $lasting, $footprint));
    }

    /** @param list<string> $mutated */
    private function hasReadTheirChanges(array $mutated): bool
    {
        if (preg_grep(self::LOGIN_KEY, $this->theirKeys) !== []) {
            return true;
        }
        $before = KeyPath::omit($this->base->values(), $this->independent);
        $after = KeyPath::omit($this->theirs->values(), $this->independent);
        $kept = self::listKeys(array_diff_key($this->ours->flash, $this->flashed));
        foreach ([...$this->usage->reads(), ...$mutated, ...$kept] as $path) {
            if (!KeyPath::isEqualIn($path, $before, $after)) {
                return true;
            }
        }
        return false;
    }

    /** @param list<string> $paths */
    private function hasWrittenWhatTheyUsed(array $paths): bool
    {
        if ($this->theirKeys === []) {
            return false;
        }
        // Every request removes the flash data of the one before, so it has used any path that we flash.
        return $this->selectDependent($this->listMessages()) !== []
            || $this->theirs->footprint->mayHaveUsed($this->selectDependent($paths), $this->base->footprint);
    }

    /** The later write wins, as on Redis, unless that would undo a change of the authentication or it has only changed less. */
    private function prefersTheirs(): bool
    {
        $changedUsers = array_intersect_key($this->theirs->lasting, array_flip(preg_grep(self::LOGIN_KEY, $this->theirKeys)));
        if ($changedUsers !== [] && preg_grep(self::LOGIN_KEY, $this->ourKeys) === []) {
            return true;
        }
        if (self::changesAuthentication($this->ourKeys)) {
            return false;
        }
        $hasChangedLess = $this->flashed === []
            && array_diff($this->ourKeys, $this->theirKeys) === []
            && count($this->ourKeys) < count($this->theirKeys);
        return $hasChangedLess || self::changesAuthentication($this->theirKeys);
    }

    private function keepTheirs(): Resolution
    {
        $lostKeys = array_intersect($this->ourKeys, self::listChangedKeys($this->ours->lasting, $this->theirs->lasting));
        $result = $this->complete($this->theirs, $this->theirs->lasting, $this->theirs->footprint);
        return new Resolution($result, [...$lostKeys, ...$this->listMessages()], discardsOurs: true);
    }

    private function keepOurs(): Resolution
    {
        $removedLogins = preg_grep(self::LOGIN_KEY, self::listKeys(array_diff_key($this->base->lasting, $this->theirs->lasting)));
        $lasting = array_diff_key($this->ours->lasting, array_flip($removedLogins));
        $lostKeys = array_intersect($this->theirKeys, self::listChangedKeys($this->theirs->lasting, $lasting));
        return new Resolution($this->complete($this->ours, $lasting, $this->ours->footprint), array_values($lostKeys));
    }

    /**
     * Adds the flash data of the side that counts as the last, the form data of both, and the latest navigation.
     *
     * @param array<mixed> $lasting
     */
    private function complete(Version $last, array $lasting, Footprint $footprint): Version
    {
        $theirForm = self::changesAuthentication($this->ourKeys) ? [] : Arr::only($this->theirs->flash, self::FORM_KEYS);
        $flash = Arr::only($this->flashed, self::FORM_KEYS) + $last->flash + $theirForm;
        $previous = $this->ours->previous === $this->base->previous ? $this->theirs->previous : $this->ours->previous;
        return new Version($lasting, $flash, $previous, $footprint);
    }

    /**
     * @param list<string> $writes
     * @param list<string> $pushes
     * @param array<mixed> $target
     * @return array<mixed>
     */
    private function repeat(array $writes, array $pushes, array $target): array
    {
        foreach ($pushes as $path) {
            $baseLength = count(self::findList($this->base->lasting, $path));
            $list = self::findList($target, $path);
            foreach (array_slice(self::findList($this->ours->lasting, $path), $baseLength) as $item) {
                $list[] = $item;
            }
            Arr::set($target, $path, $list);
        }
        foreach ($writes as $path) {
            if (Arr::has($this->ours->lasting, $path)) {
                Arr::set($target, $path, Arr::get($this->ours->lasting, $path));
            } else {
                Arr::forget($target, $path);
            }
        }
        return $target;
    }

    /** @return list<string> the paths that this request has flashed, other than a form's */
    private function listMessages(): array
    {
        return array_values(array_diff(self::listKeys($this->flashed), self::FORM_KEYS));
    }

    /**
     * @param list<string> $paths
     * @return list<string>
     */
    private function selectLasting(array $paths): array
    {
        $transient = self::listKeys(Payload::NAVIGATION_KEYS + $this->base->flash + $this->ours->flash);
        $isLasting = static fn (string $path) => array_intersect([$path, ...KeyPath::listParents($path)], $transient) === [];
        return array_values(array_filter($paths, $isLasting));
    }

    /**
     * @param list<string> $paths
     * @return list<string>
     */
    private function selectDependent(array $paths): array
    {
        return array_values(array_filter($paths, fn (string $path) => !KeyPath::isCovered($path, $this->independent)));
    }

    /** @param list<string> $changedKeys */
    private static function changesAuthentication(array $changedKeys): bool
    {
        return preg_grep(self::AUTHENTICATION_KEY, $changedKeys) !== [];
    }

    /**
     * @param array<mixed> $values
     * @return array<mixed>
     */
    private static function findList(array $values, string $path): array
    {
        $list = Arr::get($values, $path);
        return is_array($list) ? $list : [];
    }

    /**
     * @param array<mixed> $a
     * @param array<mixed> $b
     * @return list<string>
     */
    private static function listChangedKeys(array $a, array $b): array
    {
        $isEqual = static fn (string $key) => array_key_exists($key, $a) && array_key_exists($key, $b)
            && serialize($a[$key]) === serialize($b[$key]);
        return array_values(array_filter(self::listKeys($a + $b), static fn (string $key) => !$isEqual($key)));
    }

    /**
     * @param array<mixed> $values
     * @return list<string>
     */
    private static function listKeys(array $values): array
    {
        return array_map(strval(...), array_keys($values));
    }
}
