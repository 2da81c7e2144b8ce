<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Console;

use Coatcheck\Client\LockTable;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\ClientRegistry;
use Illuminate\Console\Command;

/**
 * Lists held locks and their holders.
 */
final class LocksCommand extends Command
{
    protected $signature = 'coatcheck:locks
        {--dsn= : Override the DSN in config/coatcheck.php}
        {--limit=1000 : The maximum number of locks to list}
        {--json : Output as JSON}';

    protected $description = 'List held locks, including session locks';

    /** @throws \Coatcheck\InvalidArgumentException if the DSN or a client option is invalid */
    public function handle(ClientRegistry $clients): int
    {
        try {
            $locks = $clients->get($this->option('dsn'))->heldLocks((int) $this->option('limit'));
        } catch (CoatcheckException $e) {
            $this->error($e->getMessage());
            return 1;
        }
        match (true) {
            (bool) $this->option('json') => $this->line((string) json_encode($locks)),
            $locks === [] => $this->info('No locks are held.'),
            default => $this->table(LockTable::HEADERS, LockTable::rows($locks)),
        };
        return 0;
    }
}
