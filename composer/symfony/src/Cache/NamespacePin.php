<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;

/**
 * Gives a pool one namespace in all releases, whereas Symfony derives it from the project directory.
 *
 * The first release that uses the pool records a namespace in the daemon, and later ones follow. No
 * item moves, so hosts that still run version 0.2.0, or are rolled back to it, see the same items.
 *
 * @internal
 */
final class NamespacePin
{
    /** A long-running worker must follow if the daemon has lost the record, and another release writes it. */
    private const REFRESH_NANOSECONDS = 1_000_000_000;

    private const MAX_DIRECTORIES = 20;

    /** What Symfony 7 and later derive a namespace with, and what earlier versions do. */
    private const HASHES = ['xxh128', 'sha256'];

    private ?string $namespace = null;
    private int|float $refreshAt = 0;

    /**
     * @param string $pool the pool's name
     * @param string $poolClass the class that Symfony adds to the seed
     * @param string $containerClass names the kernel and the environment
     * @param string $ownNamespace the one that Symfony has derived for this release
     */
    public function __construct(
        private readonly string $pool,
        private readonly string $poolClass,
        private readonly string $containerClass,
        private readonly string $projectDirectory,
        public readonly string $ownNamespace,
    ) {
    }

    /**
     * @param string $bucket the prefix of the application's bucket names
     * @param string $format names the adapter's format, because each needs its own items
     *
     * @throws CoatcheckException if a request fails
     */
    public function resolve(ClientInterface $client, string $bucket, string $format): string
    {
        if ($this->namespace !== null && hrtime(true) < $this->refreshAt) {
            return $this->namespace;
        }
        $pins = $client->bucket("$bucket@namespaces");
        $key = "$this->containerClass:$this->pool:$format";
        $namespace = $pins->get($key);
        if ($namespace === null) {
            $namespace = $this->namespace ?? $this->findUsedNamespace($client, $bucket);
            try {
                $namespace = $pins->getSet($key, $namespace, nx: true) ?? $namespace;
            } catch (RefusedException) {
                // A full daemon must still serve the items. The next refresh retries.
            }
        }
        $this->refreshAt = hrtime(true) + self::REFRESH_NANOSECONDS;
        return $this->namespace = $namespace;
    }

    /** Finds the items of the latest release that has any. Other applications' are in other buckets. */
    private function findUsedNamespace(ClientInterface $client, string $bucket): string
    {
        $namespaces = [$this->ownNamespace];
        foreach ($this->listReleaseDirectories() as $directory) {
            foreach (self::HASHES as $algorithm) {
                $digest = hash($algorithm, "{$this->pool}_$directory.$this->containerClass.$this->poolClass", binary: true);
                $namespaces[] = substr(strtr(base64_encode($digest), '/', '-'), 0, 10);
            }
        }
        foreach (array_unique($namespaces) as $namespace) {
            if ($client->bucket("$bucket:$namespace")->keys(count: 1)->valid()) {
                return $namespace;
            }
        }
        return $this->ownNamespace;
    }

    /**
     * Lists the project's directory in each release, the live one and then the newest first. Releases are taken to differ in
     * the last path segment that has a digit, as in releases/12/app, or else in the last one.
     *
     * @return list<string>
     */
    private function listReleaseDirectories(): array
    {
        $parent = dirname($this->projectDirectory);
        $subdirectory = '';
        if (preg_match('~^(.*)/[^/]*\d[^/]*((?:/[^/]*)*)$~', $this->projectDirectory, $match) === 1) {
            [, $parent, $subdirectory] = $match;
        }
        $directories = self::listByAge($parent, $subdirectory);
        $live = @realpath(dirname($parent) . "/current$subdirectory"); // after a rollback, it is not the newest
        if ($live !== false) {
            array_unshift($directories, $live);
        }
        if ($subdirectory !== '') { // the digit may be a coincidence, as in /srv/web1/blue
            $directories = [...$directories, ...self::listByAge(dirname($this->projectDirectory), '')];
        }
        return $directories;
    }

    /** @return list<string> */
    private static function listByAge(string $parent, string $subdirectory): array
    {
        $names = array_diff(@scandir("$parent/") ?: [], ['.', '..']); // open_basedir may forbid it
        rsort($names, SORT_NATURAL);
        $times = [];
        foreach ($names as $name) {
            $directory = rtrim($parent, '/') . "/$name$subdirectory";
            $times[$directory] = (int) @filemtime($directory);
        }
        arsort($times);
        return array_slice(array_keys(array_filter($times)), 0, self::MAX_DIRECTORIES);
    }
}
