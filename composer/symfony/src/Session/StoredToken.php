<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Symfony\Component\Security\Core\Authentication\Token\SwitchUserToken;
use Symfony\Component\Security\Core\Authentication\Token\TokenInterface;

/**
 * Reads the token that a firewall's ContextListener stores in the session.
 *
 * @internal
 */
final class StoredToken
{
    public const ATTRIBUTE_PREFIX = '_security_';

    /**
     * Returns the identifier of the user who logged in, even while impersonating another, or null
     * if nobody has.
     *
     * @param array<mixed> $attributes
     * @param string $context must be a firewall's, because no other attribute is safe to unserialize
     *
     * @throws \UnexpectedValueException if the token is unreadable
     */
    public static function findUserIdentifier(array $attributes, string $context): ?string
    {
        $serialized = $attributes[self::ATTRIBUTE_PREFIX . $context] ?? null;
        if ($serialized === null) {
            return null;
        }
        try {
            $identifier = self::getUserIdentifier(@unserialize($serialized));
        } catch (\Throwable $e) {
            // The cause's message is omitted because it may quote session data.
            $message = sprintf('reading the token of firewall context "%s" raised %s', $context, $e::class);
            throw new \UnexpectedValueException($message, 0, $e);
        }
        if ($identifier === '') {
            throw new \UnexpectedValueException("the token of firewall context \"$context\" has no user identifier");
        }
        return $identifier;
    }

    private static function getUserIdentifier(TokenInterface $token): string
    {
        if ($token instanceof SwitchUserToken) {
            return self::getUserIdentifier($token->getOriginalToken());
        }
        // In Symfony 5.4, the interface requires only getUsername().
        return method_exists($token, 'getUserIdentifier') ? $token->getUserIdentifier() : $token->getUsername();
    }
}
