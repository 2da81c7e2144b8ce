<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Illuminate\Contracts\Encryption\DecryptException;
use Illuminate\Contracts\Encryption\Encrypter;

/**
 * Decodes and compares Laravel session payloads.
 *
 * @internal
 */
final class Payload
{
    /** The keys that Laravel maintains on its own. They are always merge keys. */
    public const BOOKKEEPING_KEYS = ['_token', ...self::NAVIGATION_KEYS];

    private const NAVIGATION_KEYS = ['_previous', '_flash'];

    /**
     * @param string $serialization the value of session.serialization: "php" or "json"
     * @param Encrypter|null $encrypter set if session.encrypt is enabled
     */
    public function __construct(
        private readonly string $serialization = 'php',
        private readonly ?Encrypter $encrypter = null,
    ) {
    }

    /** Returns the protocol's name for the payload format. */
    public function format(): string
    {
        return match (true) {
            $this->encrypter !== null => 'encrypted',
            $this->serialization === 'json' => 'json',
            default => 'php_serialize',
        };
    }

    /** Compares plaintexts, because encryption is randomized. */
    public function equals(string $a, string $b): bool
    {
        return $this->decrypt($a) === $this->decrypt($b);
    }

    public function equalsExceptBookkeeping(string $a, string $b): bool
    {
        return $this->omitKeys($a, self::BOOKKEEPING_KEYS) === $this->omitKeys($b, self::BOOKKEEPING_KEYS);
    }

    /** Reports whether a read-only route could discard the difference. A new CSRF token matters. */
    public function equalsExceptNavigation(string $a, string $b): bool
    {
        return $this->omitKeys($a, self::NAVIGATION_KEYS) === $this->omitKeys($b, self::NAVIGATION_KEYS);
    }

    /** @param list<string> $keys */
    private function omitKeys(string $data, array $keys): string
    {
        $data = $this->decrypt($data);
        $attributes = match (true) {
            $data === '' => [],
            $this->serialization === 'json' => json_decode($data, true),
            default => @unserialize($data, ['allowed_classes' => false]),
        };
        return is_array($attributes) ? serialize(array_diff_key($attributes, array_flip($keys))) : $data;
    }

    private function decrypt(string $data): string
    {
        try {
            return $this->encrypter?->decrypt($data) ?? $data;
        } catch (DecryptException) {
            return ''; // Laravel treats such a session as empty
        }
    }
}
