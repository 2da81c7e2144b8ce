<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\SessionOptions;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\ClientRegistry;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Session\Identity\Labeler;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Session\Store;

/**
 * Provides the session handler for an application's current settings. Several are in use after a switch of
 * tenants or SessionManager::forgetDrivers(), and a forgotten one may still hold a lock.
 *
 * @internal
 */
final class HandlerFactory
{
    /** @var \WeakMap<CoatcheckSessionHandler, array<mixed>> weak, because a worker serves many tenants */
    private \WeakMap $settingsByHandler;

    public function __construct(
        private readonly Labeler $labeler,
        private readonly Tenancy $tenancy,
        private readonly KeyspaceClaims $claims,
        private readonly RequestTracker $tracker,
    ) {
        $this->settingsByHandler = new \WeakMap();
    }

    /** @throws InvalidArgumentException if a setting is invalid */
    public function resolveHandler(Application $app): CoatcheckSessionHandler
    {
        $config = $app->make('config');
        $all = $config->all();
        $settings = $all['coatcheck']['session'] ?? [];
        $stage = isset($all['coatcheck']['migration']['stage']) ? Stage::parseOptional($all['coatcheck']['migration']['stage']) : null;
        $client = $app->make(ClientRegistry::class)->get();
        $tenancy = $this->tenancy;
        $namespace = new SessionNamespace($stage?->adaptClient($client) ?? $client, $tenancy, $stage?->value === 'trial' ? null : $this->claims, $config);
        $settings['prefix'] = $namespace->name;
        $settings['stage'] = $stage;
        // Never null, which would select php.ini's mode: Laravel's own drivers do not lock.
        $settings['locking'] = ($settings['locking'] ?? false) === false || blank($settings['locking']) ? false : $settings['locking'];
        $settings['ttl'] = max(1, 60 * ($all['session']['lifetime'] ?? 120));
        $settings['label_key'] = $this->labeler->keyPath();
        $settings['merge_keys'] = [...Payload::BOOKKEEPING_KEYS, ...array_values((array) ($settings['merge_keys'] ?? []))];
        // Laravel 8 ignores the setting.
        $settings['serialization'] = property_exists(Store::class, 'serialization') ? $all['session']['serialization'] ?? 'php' : 'php';
        $settings['encrypter'] = empty($all['session']['encrypt']) ? null : $app->make('encrypter');
        $selected = null;
        foreach ($this->settingsByHandler as $handler => $others) {
            if ($others === $settings) {
                $selected = $handler;
            } elseif ($others['prefix'] === $settings['prefix']) {
                $handler->endRequest(); // so that the request does not wait for itself
            }
        }
        $selected ??= new CoatcheckSessionHandler(
            $client,
            new SessionOptions(array_intersect_key($settings, SessionOptions::DEFAULTS), stage: $stage),
            new CurrentRequest($settings['read_only'] ?? [], $settings['merge'] ?? [], $this->tracker),
            static fn () => $tenancy->findApplication()->make('log'), // the handler outlives Octane's $app
            new Payload($settings['serialization'], $settings['encrypter']),
            $this->labeler,
            $namespace,
        );
        $this->settingsByHandler[$selected] = $settings;
        return $selected;
    }

    public function endRequest(): void
    {
        foreach ($this->settingsByHandler as $handler => $settings) {
            $handler->endRequest();
        }
    }
}
