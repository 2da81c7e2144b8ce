<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Console;

use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\Clients;
use Illuminate\Console\Command;

/**
 * php artisan coatcheck:status
 */
final class StatusCommand extends Command
{
    protected $signature = 'coatcheck:status {--dsn= : The daemon, instead of the one in config/coatcheck.php} {--json : Print JSON}';

    protected $description = 'Show the state of the coatcheck daemon, and the drivers in use';

    public function handle(Clients $clients): int
    {
        try {
            $status = $clients->get($this->option('dsn'))->status();
        } catch (CoatcheckException $failure) {
            $this->error($failure->getMessage());
            return 1;
        }
        if ($this->option('json')) {
            $this->line((string) json_encode($status));
            return 0;
        }
        $config = $this->laravel->make('config');
        $store = $config->get('cache.default');
        $status['cache'] = $config->get("cache.stores.$store.driver", $store);
        $status['session'] = $config->get('session.driver');
        $this->table(['Name', 'Value'], array_map(
            static fn ($name, $value) => [$name, is_scalar($value) ? $value : json_encode($value)],
            array_keys($status),
            $status,
        ));
        foreach (['cache' => $this->cacheVariable(), 'session' => 'SESSION_DRIVER'] as $part => $variable) {
            if ($status[$part] !== 'coatcheck') {
                $this->warn("The default $part driver is {$status[$part]}. To use coatcheck, set $variable=coatcheck"
                    . ' in .env and run: php artisan config:clear');
            }
        }
        return 0;
    }

    /** Laravel 11 renamed the variable. */
    private function cacheVariable(): string
    {
        return version_compare($this->laravel->version(), '11.0', '<') ? 'CACHE_DRIVER' : 'CACHE_STORE';
    }
}
