<?php

declare(strict_types=1);

namespace Threads;

use Coatcheck\Client\Client;
use Coatcheck\LockInterface;

/**
 * The requests of frankenphp_test.go. Each public method is an action that returns its response.
 */
final class Actions
{
    /** Keeps a lock's destructor from releasing it. */
    private static ?LockInterface $leftover = null;

    /** Increments a counter in the session, and leaves it to PHP to close the session. */
    public static function count(): int
    {
        session_save_path(__DIR__ . '/var');
        if (getenv('SHOP_SESSIONS') === 'composer') {
            \Coatcheck\Session\register(['socket' => getenv('COATCHECK_SOCKET')]);
        }
        session_start();
        $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
        self::checkExclusive(session_id());
        self::interrupt();
        return $_SESSION['n'];
    }

    /** Increments a value under a named lock, which it does not release. */
    public static function countUnderLock(): int
    {
        $client = self::connect();
        self::$leftover = $client->lock('counter');
        self::$leftover->acquire();
        $n = (int) $client->get('counter') + 1;
        self::checkExclusive('counter');
        $client->set('counter', (string) $n);
        self::interrupt();
        self::$leftover->assertHeld();
        return $n;
    }

    public static function tryLock(): string
    {
        return self::connect()->lock('counter')->tryAcquire() ? 'acquired' : 'busy';
    }

    /** Writes a value that takes several system calls, and reads it back. */
    public static function echoValue(): string
    {
        $client = self::connect();
        $key = bin2hex(random_bytes(8));
        $value = random_bytes(300_000);
        $client->set($key, $value);
        return $client->getDel($key) === $value ? 'intact' : 'corrupt';
    }

    public static function increment(): int
    {
        $n = self::connect()->incr('shared');
        self::interrupt();
        return $n;
    }

    /** Reads the value of increment() until the near cache serves it, and lists the distinct results. */
    public static function readUntilCached(): string
    {
        $client = self::connect();
        $hits = coatcheck_near_cache_hits();
        $values = [];
        do {
            $values[] = $client->get('shared');
        } while (coatcheck_near_cache_hits() === $hits);
        self::interrupt();
        return implode(' ', array_unique($values));
    }

    private static function connect(): Client
    {
        return Client::connect(getenv('COATCHECK_SOCKET'));
    }

    /** Raises a warning if another thread is in the same critical section. */
    private static function checkExclusive(string $name): void
    {
        $marker = __DIR__ . "/var/$name.marker";
        mkdir($marker);
        usleep(1000);
        rmdir($marker);
    }

    /** Pauses until the test disconnects from ?control, and ends the request as ?end says. */
    private static function interrupt(): void
    {
        if (isset($_GET['control'])) {
            stream_get_contents(stream_socket_client("unix://{$_GET['control']}"));
        }
        match ($_GET['end'] ?? 'return') {
            'return' => null,
            'exit' => exit('exited'),
            'exception' => throw new \DomainException('failed on purpose'),
            'memory' => str_repeat('x', 1 << 30),
            'timeout' => self::exceedTimeLimit(),
        };
    }

    private static function exceedTimeLimit(): never
    {
        set_time_limit(1);
        while (true) {
            usleep(10_000); // thread-safe PHP measures elapsed time, not CPU time
        }
    }
}
