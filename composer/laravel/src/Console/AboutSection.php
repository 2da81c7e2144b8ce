<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Console;

use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\ClientRegistry;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Illuminate\Contracts\Config\Repository as Config;

/**
 * Provides the section "coatcheck" of `artisan about`.
 *
 * @internal
 */
final class AboutSection
{
    public function __construct(private readonly ClientRegistry $clients, private readonly Config $config)
    {
    }

    /** @return array<string, string> */
    public function __invoke(): array
    {
        try {
            $daemon = $this->clients->get()->status()['version'];
        } catch (CoatcheckException $e) {
            $daemon = "unavailable: {$e->getMessage()}";
        }
        return [
            'Daemon' => $daemon,
            'Extension' => phpversion('coatcheck') ?: 'not loaded',
            'Session Prefix' => RedisKeyspace::nameSessions($this->config),
        ];
    }
}
