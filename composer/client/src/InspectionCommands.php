<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Exception as CoatcheckException;

/**
 * Builds the shell commands that show an application's data, for the frameworks' status commands.
 *
 * @internal
 */
final class InspectionCommands
{
    public function __construct(private readonly ClientInterface $client)
    {
    }

    public function listSessions(string $prefix): string
    {
        return $this->format('sessions', '--prefix', $prefix);
    }

    public function scanBucket(string $bucket): string
    {
        return $this->format('kv scan', '--bucket', $bucket);
    }

    /**
     * Returns a command for each of the largest buckets whose name starts with $prefix. It returns none if
     * the daemon cannot list buckets, or refuses values to this user.
     *
     * @return list<string>
     */
    public function scanBuckets(string $prefix, int $limit = 10): array
    {
        try {
            $rows = $this->client->call('kv.buckets');
        } catch (CoatcheckException) {
            return []; // the rest of the status is still of use
        }
        $names = array_filter(array_column($rows, 'bucket'), static fn (string $name): bool => str_starts_with($name, $prefix));
        return array_map($this->scanBucket(...), array_slice($names, 0, $limit));
    }

    private function format(string $command, string $flag, string $value): string
    {
        $socket = $this->client->getTransport()->socket();
        return "coatcheck $command $flag " . self::quote($value) . ($socket === Client::DEFAULT_SOCKET ? '' : ' --socket ' . self::quote($socket));
    }

    /** Unlike escapeshellarg(), this depends on no locale, and keeps control characters from the terminal. */
    private static function quote(string $word): string
    {
        if (preg_match('/[\x00-\x1f\x7f]|\xc2[\x80-\x9f]/', $word) === 1) {
            return "$'" . addcslashes($word, "\0..\37\177..\377'\\") . "'";
        }
        return "'" . str_replace("'", "'\\''", $word) . "'";
    }
}
