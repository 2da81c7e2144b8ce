<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Coatcheck\Laravel\Tenancy\SwitchDetector;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Coatcheck\Laravel\Tenancy\TenantNames;
use Illuminate\Contracts\Config\Repository as Config;

/**
 * Selects the namespace of a handler, and keeps the handler out of the sessions of another application or tenant.
 *
 * @internal
 */
final class SessionNamespace
{
    /** The namespace at the time of construction, which is that of the handler. */
    public readonly string $name;

    /** The same without a tenant's suffix. */
    private readonly string $base;
    private readonly ?bool $isSeparate;

    /**
     * @param KeyspaceClaims|null $claims null in a trial, which serves nothing from coatcheck, and must not wait for it
     *
     * @throws InvalidArgumentException if COATCHECK_TENANTS is invalid
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly Tenancy $tenancy,
        private readonly ?KeyspaceClaims $claims,
        private readonly Config $config,
    ) {
        $this->isSeparate = Tenancy::separates($config, 'sessions');
        $this->base = $this->findBase($config);
        $this->name = $this->isSeparate ? $this->guessCurrent() : $this->base;
    }

    /** Like findCurrent(), but leaves it to the session's first read to report an outage. */
    public function guessCurrent(): string
    {
        try {
            return $this->findCurrent();
        } catch (CoatcheckException) {
            return "$this->base|#";
        }
    }

    /** @throws InvalidArgumentException if the application has no prefix, or that of a production site */
    public function assertOwnApplication(): void
    {
        $isNamed = trim((string) ($this->config->all()['coatcheck']['session']['prefix'] ?? '')) !== '';
        if (!$isNamed) {
            RedisKeyspace::assertPrefixIsSet($this->config);
        }
        $this->tenancy->assertDecided($this->isSeparate);
        $central = $this->isSeparate !== null && $this->tenancy->hasTenants() ? RedisKeyspace::nameSessions($this->tenancy->boot) : $this->base;
        $this->claims?->check($this->client, "session namespace \"$central\"", $isNamed);
    }

    /**
     * @throws InvalidArgumentException if a session that starts now could be another tenant's
     * @throws CoatcheckException if a request fails
     */
    public function assertOwnTenant(): void
    {
        if ($this->isSeparate && $this->findCurrent() !== $this->name) {
            throw new InvalidArgumentException('coatcheck: the session driver was created for another tenant, and the '
                . "application's own session manager cannot follow a switch; call Session::forgetDrivers() after each one");
        }
        $isUnnamed = $this->isSeparate === null || ($this->isSeparate && $this->tenancy->findTenant() === null);
        $problem = $isUnnamed && $this->claims !== null && $this->tenancy->mayHaveSwitched() ? SwitchDetector::explainSwitch($this->tenancy, ofSessions: true) : null;
        if ($problem !== null) {
            throw new InvalidArgumentException($problem);
        }
    }

    /**
     * Returns where the current tenant's users are logged in, even if the request has begun as another.
     *
     * @throws InvalidArgumentException if that is unknown, or see assertOwnApplication()
     * @throws CoatcheckException if a request fails
     */
    public function findForUsers(): string
    {
        $this->assertOwnApplication();
        $current = $this->tenancy->hasTenants() ? $this->findCurrent() : $this->name;
        return $this->isSeparate || $current === $this->name ? $current : throw new InvalidArgumentException(
            "coatcheck: the session driver serves \"$this->name\", but the current tenant's prefix selects \"$current\". "
                . 'Set COATCHECK_TENANTS to "separate", or to "cache" if tenants share their sessions',
        );
    }

    private function findCurrent(): string
    {
        $base = $this->findBase($this->tenancy->findConfig());
        $tenant = $this->isSeparate ? $this->tenancy->findTenant() : null;
        $central = RedisKeyspace::nameSessions($this->tenancy->boot);
        $names = $this->tenancy->names($this->client);
        if ($tenant === null && $this->isSeparate && $base !== $central) {
            $names->claim("session:$base", 'central');
        }
        $findFormer = fn () => TenantNames::toSuffix(SwitchDetector::findSwitches($this->tenancy, ofSessions: true));
        return $tenant === null ? $base : $base . $names->findSuffix($tenant, "session:$base", "session:$central", $findFormer);
    }

    /** If only the cache is separate, a tenant's cache prefix must not divide the sessions. */
    private function findBase(Config $config): string
    {
        return RedisKeyspace::nameSessions($this->isSeparate === false && Tenancy::separates($config, 'cache') ? $this->tenancy->boot : $config);
    }
}
