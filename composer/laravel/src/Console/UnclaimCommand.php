<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Console;

use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Illuminate\Console\Command;

/**
 * Lets another environment use the keyspaces of a production site that is gone.
 */
final class UnclaimCommand extends Command
{
    protected $signature = 'coatcheck:unclaim';

    protected $description = "Drop a production site's claim to this application's sessions and cache";

    /** @throws \Coatcheck\ExceptionInterface if a setting is invalid, or a request fails */
    public function handle(KeyspaceClaims $claims, CoatcheckSessionHandler $sessions): int
    {
        $claims->startDropping();
        $sessions->assertMayStart();
        foreach ($this->laravel->make('config')->get('cache.stores', []) as $name => $settings) {
            if (($settings['driver'] ?? null) === 'coatcheck') {
                $this->laravel->make('cache')->forgetDriver($name)->store($name)->getStore()->valuesBucket();
            }
        }
        $this->info('Dropped the claim. A production site that still serves pages renews it within a minute.');
        return 0;
    }
}
