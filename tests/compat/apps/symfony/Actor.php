<?php

declare(strict_types=1);

namespace App;

use Symfony\Component\Cache\Adapter\AdapterInterface;
use Symfony\Component\Cache\Adapter\TagAwareAdapterInterface;
use Symfony\Component\HttpFoundation\Session\SessionInterface;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Semaphore\SemaphoreFactory;

/**
 * One request of a differential scenario. Requests order their steps through events, which are
 * files and therefore independent of the backend under test.
 */
final class Actor
{
    /** Less than the 30 s after which a wait for a lock would time out. */
    private const TIMEOUT_SECONDS = 20;

    /** @param string $events the path prefix of this scenario's events */
    public function __construct(
        public readonly AdapterInterface $plain,
        public readonly TagAwareAdapterInterface $tagged,
        public readonly LockFactory $locks,
        public readonly SemaphoreFactory $semaphores,
        public readonly SessionInterface $session,
        private readonly string $events,
    ) {
    }

    public function signal(string $event): void
    {
        touch("$this->events-$event");
    }

    public function await(string $event): void
    {
        $deadline = time() + self::TIMEOUT_SECONDS;
        while (!file_exists("$this->events-$event")) {
            if (time() > $deadline) {
                throw new \RuntimeException("timed out waiting for event $event");
            }
            usleep(1000);
        }
    }

    /** Returns how many events that match a glob pattern have been signaled. */
    public function count(string $pattern): int
    {
        return count(glob("$this->events-$pattern"));
    }

    /** Lets another request run, from $event until it signals $until. */
    public function yield(string $event, string $until): void
    {
        $this->signal($event);
        $this->await($until);
    }

    /** Returns the result of $step, or the class of its exception. */
    public static function observe(\Closure $step): mixed
    {
        try {
            return $step();
        } catch (\Throwable $e) {
            return $e::class;
        }
    }
}
