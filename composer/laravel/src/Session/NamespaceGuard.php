<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\ClientInterface;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Tenancy\Tenancy;

/**
 * Keeps a handler out of the sessions of another application or tenant.
 *
 * @internal
 */
final class NamespaceGuard
{
    /**
     * @param string $namespace without a tenant's suffix
     * @param bool $isNamed whether the application has named it, which is how several can share sessions
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly KeyspaceClaims $claims,
        private readonly Tenancy $tenancy,
        private readonly string $namespace,
        private readonly bool $isNamed,
    ) {
    }

    /** @throws InvalidArgumentException if this is a copy of a production site with the same namespace */
    public function assertOwnApplication(): void
    {
        $setting = $this->isNamed ? 'COATCHECK_SESSION_PREFIX' : 'COATCHECK_PREFIX';
        $this->claims->check($this->client, "session namespace \"$this->namespace\"", $setting, isSharable: $this->isNamed);
    }

    /** @throws InvalidArgumentException if the request's session could be another tenant's */
    public function assertOwnTenant(string $namespace): void
    {
        $this->tenancy->assertSessionMayStart($namespace);
    }
}
