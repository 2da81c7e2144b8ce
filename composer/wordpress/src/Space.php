<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Exception as CoatcheckException;

/**
 * The values of one site, or the values that all sites of a network share. A space is one bucket of
 * the daemon.
 *
 * Every request also reads the generations, in the same round trip. If they have changed, the
 * request is retried with the new ones. So a process never reads or deletes values that another
 * process has flushed.
 */
final class Space
{
    private const GENERATIONS = 'generations';

    /** How often a request is retried because of flushes by other processes. */
    private const MAX_ATTEMPTS = 20;

    private ?Generations $generations = null;

    public function __construct(
        public readonly string $name,
        private readonly Daemon $daemon,
        private readonly MissedWrites $missedWrites,
        private readonly string $bucket,
    ) {
    }

    /**
     * Sends several calls in one round trip.
     *
     * @param array<array-key, array{string, Name, array<string, mixed>}> $calls method, name and
     *     params
     * @param bool $isChange true when the daemon's values are wrong if it misses the calls
     * @return array<array-key, mixed>|null the responses; null if the daemon is unavailable. The
     *     response to a refused call is a CoatcheckException
     */
    public function ask(array $calls, bool $isChange = true): ?array
    {
        if ($calls === []) {
            return [];
        }
        for ($try = 0; $try < self::MAX_ATTEMPTS && $this->loadGenerations(); $try++) {
            $responses = $this->daemon->ask($this->buildPipeline($calls));
            if ($responses === null) {
                break;
            }
            if (array_shift($responses) === $this->generations->raw) {
                return array_combine(array_keys($calls), $responses);
            }
            $this->generations = null; // another process has flushed
        }
        if ($isChange) {
            $this->missedWrites->note($this->bucket);
        }
        return null;
    }

    /**
     * Empties the space in constant time.
     *
     * @return bool true on success
     */
    public function flush(): bool
    {
        $this->generations = null;
        $isEmpty = ($this->daemon->ask([['kv.flush', ['bucket' => $this->bucket]]])[0] ?? null) === true;
        if (!$isEmpty) {
            $this->missedWrites->note($this->bucket);
        }
        return $isEmpty;
    }

    /**
     * Empties one group in constant time.
     *
     * @return bool true on success
     */
    public function flushGroup(string $group): bool
    {
        for ($try = 0; $try < self::MAX_ATTEMPTS && $this->loadGenerations(); $try++) {
            $after = $this->generations->afterFlushOf($group);
            $params = ['value' => $after->raw, 'ifeq' => $this->generations->raw];
            if (($this->daemon->ask([$this->buildRequest('kv.set', self::GENERATIONS, $params)])[0] ?? null) === true) {
                $this->generations = $after;
                return true;
            }
            $this->generations = null; // another process was faster
        }
        $this->missedWrites->note($this->bucket);
        return false;
    }

    /** Forgets the generations, so that they are read again. */
    public function forget(): void
    {
        $this->generations = null;
    }

    /**
     * Loads the generations if necessary, and replaces them if the daemon has missed a write.
     *
     * @return bool false if the daemon is unavailable
     */
    private function loadGenerations(): bool
    {
        if ($this->generations !== null) {
            return true;
        }
        [$raw] = $this->daemon->ask([$this->buildRequest('kv.get', self::GENERATIONS)]) ?? [false];
        if ($raw === null || is_string($raw)) {
            $this->generations = $this->parse((string) $raw) ?? $this->create($raw);
        }
        return $this->generations !== null;
    }

    /**
     * @param array<array-key, array{string, Name, array<string, mixed>}> $calls
     * @return list<array{string, array<string, mixed>}> the first one reads the generations
     */
    private function buildPipeline(array $calls): array
    {
        $requests = [$this->buildRequest('kv.get', self::GENERATIONS)];
        foreach ($calls as [$method, $name, $params]) {
            $requests[] = $this->buildRequest($method, $this->generations->keyOf($name), $params);
        }
        return $requests;
    }

    /**
     * @return Generations|null null for an invalid record, or one from before the daemon missed a
     *     change
     */
    private function parse(string $raw): ?Generations
    {
        $generations = Generations::parse($raw);
        return $generations?->isAfter($this->missedWrites->latest($this->bucket)) ? $generations : null;
    }

    /**
     * Creates the generations, or returns those of a faster process.
     *
     * @param string|null $old the record to replace, if there is one
     */
    private function create(?string $old): ?Generations
    {
        $new = Generations::begin(Generations::parse((string) $old), $this->missedWrites->latest($this->bucket));
        $params = ['value' => $new->raw, 'get' => true] + ($old === null ? ['nx' => true] : ['ifeq' => $old]);
        $response = $this->daemon->ask([$this->buildRequest('kv.set', self::GENERATIONS, $params)])[0] ?? null;
        if (!is_array($response)) {
            return null;
        }
        return $response[0] ? $new : Generations::parse((string) $response[1]);
    }

    /**
     * @param array<string, mixed> $params
     * @return array{string, array<string, mixed>}
     */
    private function buildRequest(string $method, string $key, array $params = []): array
    {
        return [$method, $params + ['key' => $key, 'bucket' => $this->bucket]];
    }
}
