<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\SessionOptions;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\ClientRegistry;
use Coatcheck\Laravel\Keyspace\DefaultPrefix;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Session\Identity\Labeler;
use Coatcheck\Laravel\Tenancy\Mode;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Session\Store;

/**
 * Provides the session handler for an application's current settings.
 *
 * @internal
 */
final class HandlerFactory
{
    public function __construct(
        private readonly HandlerRegistry $handlers,
        private readonly Labeler $labeler,
        private readonly Tenancy $tenancy,
        private readonly KeyspaceClaims $claims,
        private readonly RequestTracker $tracker,
    ) {
    }

    /** @throws InvalidArgumentException if a setting is invalid, or the application has no prefix */
    public function resolveHandler(Application $app): CoatcheckSessionHandler
    {
        $config = $app->make('config');
        $all = $config->all();
        $settings = $all['coatcheck']['session'] ?? [];
        $isNamed = filled($settings['prefix'] ?? null);
        if (!$isNamed) {
            RedisKeyspace::assertPrefixIsSet($config);
        }
        $namespace = DefaultPrefix::select($config);
        $settings['prefix'] = Mode::fromConfig($config) === Mode::Separate ? $this->tenancy->findNamespace() : $namespace;
        // Never null, which would select php.ini's mode: Laravel's own drivers do not lock.
        $settings['locking'] = blank($settings['locking'] ?? null) ? false : $settings['locking'];
        $settings['ttl'] = max(1, 60 * ($all['session']['lifetime'] ?? 120));
        $settings['label_key'] = $this->labeler->keyPath();
        $settings['merge_keys'] = SessionOptions::joinMergeKeys(Payload::BOOKKEEPING_KEYS, $settings['merge_keys'] ?? []);
        // Laravel 8 ignores the setting.
        $settings['serialization'] = property_exists(Store::class, 'serialization') ? $all['session']['serialization'] ?? 'php' : 'php';
        $settings['encrypter'] = empty($all['session']['encrypt']) ? null : $app->make('encrypter');
        $stage = Stage::parseOptional($all['coatcheck']['migration']['stage'] ?? null);
        $settings['stage'] = $stage;
        $client = $app->make(ClientRegistry::class)->get();
        $tenancy = $this->tenancy;
        $createHandler = fn () => new CoatcheckSessionHandler(
            $client,
            new SessionOptions(array_intersect_key($settings, SessionOptions::DEFAULTS), stage: $stage),
            new CurrentRequest($settings['read_only'] ?? [], $settings['merge'] ?? [], $this->tracker),
            static fn () => $tenancy->findApplication()->make('log'), // the handler outlives Octane's $app
            new Payload($settings['serialization'], $settings['encrypter']),
            $this->labeler,
            // A trial serves nothing from coatcheck, and must not wait for it.
            $stage === Stage::Trial ? null : new NamespaceGuard($client, $this->claims, $tenancy, $namespace, $isNamed),
        );
        return $this->handlers->selectHandler($settings, $createHandler);
    }
}
