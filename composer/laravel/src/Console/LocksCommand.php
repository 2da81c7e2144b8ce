<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Console;

use Coatcheck\Client\LockTable;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\Clients;
use Illuminate\Console\Command;

/**
 * php artisan coatcheck:locks
 */
final class LocksCommand extends Command
{
    protected $signature = 'coatcheck:locks {--dsn= : The daemon, instead of the one in config/coatcheck.php}
        {--limit=1000 : As many as are shown at most} {--json : Print JSON}';

    protected $description = 'List the held locks, including those of sessions';

    public function handle(Clients $clients): int
    {
        try {
            $locks = $clients->get($this->option('dsn'))->heldLocks((int) $this->option('limit'));
        } catch (CoatcheckException $failure) {
            $this->error($failure->getMessage());
            return 1;
        }
        match (true) {
            (bool) $this->option('json') => $this->line((string) json_encode($locks)),
            $locks === [] => $this->info('No lock is held.'),
            default => $this->table(LockTable::HEADERS, LockTable::rows($locks)),
        };
        return 0;
    }
}
