<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Console;

use Coatcheck\Client\InspectionCommands;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\ExceptionInterface;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\ClientRegistry;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Illuminate\Console\Command;
use Symfony\Component\Console\Output\OutputInterface;

/**
 * Shows the daemon's status and warns if the application is not configured to use it.
 */
final class StatusCommand extends Command
{
    protected $signature = 'coatcheck:status
        {--dsn= : Override the DSN in config/coatcheck.php}
        {--json : Output as JSON}';

    protected $description = 'Show the status of the coatcheck daemon and the active drivers';

    /** @throws \Coatcheck\InvalidArgumentException if the DSN, a client option or the migration is invalid */
    public function handle(ClientRegistry $clients): int
    {
        $config = $this->laravel->make('config');
        $stage = Stage::parseOptional($config->get('coatcheck.migration.stage'));
        if ($stage !== null) {
            $this->laravel->make('session')->driver(); // throws if the driver cannot be wrapped
        }
        $sessions = $this->laravel->make(CoatcheckSessionHandler::class);
        try {
            $status = $clients->get($this->option('dsn'))->status();
            $clients->get($this->option('dsn'))->exists('coatcheck:status'); // fails for a Unix user that is denied values
            $hints = $this->option('dsn') ? [] : $this->checkDrivers($clients, $sessions);
        } catch (ExceptionInterface $e) {
            $this->error($e->getMessage());
            return 1;
        }
        $status['migration_stage'] = $stage?->value ?? 'none';
        if ($this->option('json')) {
            $this->line((string) json_encode($status));
            return 0;
        }
        $store = $config->get('cache.default');
        $status['cache'] = $config->get("cache.stores.$store.driver", $store);
        $status['session'] = $config->get('session.driver');
        $status['session_prefix'] = $sessions->prefix();
        $status['session_locking'] = $sessions->lockingMode();
        $this->table(['Name', 'Value'], array_map(
            static fn ($name, $value) => [$name, is_scalar($value) ? $value : json_encode($value)],
            array_keys($status),
            $status,
        ));
        $this->output->writeln($hints, OutputInterface::OUTPUT_RAW);
        $hasTenantSessions = Tenancy::separates($config, 'sessions');
        if ($hasTenantSessions) {
            $this->line("Each tenant's sessions have a longer prefix, which coatcheck sessions shows. An import cannot move them.");
        }
        if ($status['session'] !== 'coatcheck' && $stage === null) {
            $this->warn("The default session driver is {$status['session']}. Changing it logs every user out.");
            $this->explainSwitch('SESSION_DRIVER', 'migrate the sessions first, with dual writes' . ($hasTenantSessions ? '' : ' or coatcheck import'));
        }
        if ($status['cache'] !== 'coatcheck') {
            $this->warn("The default cache driver is {$status['cache']}. Changing it leaves its values and locks behind.");
            $this->explainSwitch($this->cacheVariable(), 'first stop the queue workers and the scheduler, and pause routes that rely on locks');
        }
        return 0;
    }

    private function explainSwitch(string $variable, string $preparation): void
    {
        $this->line("  On a live site, $preparation: see \"Move a live site\" in the manual.");
        $this->line("  On a new one, set $variable=coatcheck in .env and run: php artisan config:clear");
    }

    /**
     * Makes the checks of a page.
     *
     * @return list<string> the commands that show the sessions and the values
     */
    private function checkDrivers(ClientRegistry $clients, CoatcheckSessionHandler $sessions): array
    {
        $sessions->assertMayStart();
        $lines = ['To look inside:', (new InspectionCommands($clients->get()))->listSessions($sessions->prefix())];
        foreach ($this->laravel->make('config')->get('cache.stores', []) as $name => $settings) {
            $store = ($settings['driver'] ?? null) === 'coatcheck' ? $this->laravel->make('cache')->store($name)->getStore() : null;
            try {
                $lines[] = $store instanceof CoatcheckStore ? (new InspectionCommands($store->client()))->scanBucket($store->valuesBucket()) : $lines[0];
            } catch (CoatcheckException $e) {
                $lines[] = "The cache store $name is unusable: {$e->getMessage()}";
            }
        }
        return array_values(array_unique($lines));
    }

    /** Laravel 11 renamed the variable. */
    private function cacheVariable(): string
    {
        return version_compare($this->laravel->version(), '11.0', '<') ? 'CACHE_DRIVER' : 'CACHE_STORE';
    }
}
