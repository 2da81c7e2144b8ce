<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Illuminate\Contracts\Encryption\DecryptException;
use Illuminate\Contracts\Encryption\Encrypter;
use Illuminate\Support\Arr;

/**
 * Decodes and compares Laravel session payloads.
 *
 * @internal
 */
final class Payload
{
    /** The keys that Laravel maintains on its own. They are always merge keys. */
    public const BOOKKEEPING_KEYS = ['_token', '_previous', '_flash'];

    /** Matches a pair of braces that contains at most one more level, as _flash does. */
    private const ARRAY_BODY = '\{(?:[^{}]++|\{[^{}]*+\})*+\}';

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

    /** Runs on every write, so it does not decode the payloads. */
    public function compare(string $a, string $b): Difference
    {
        // Encryption is randomized, so only plaintexts can be compared.
        $a = $this->decrypt($a);
        $b = $this->decrypt($b);
        return match (true) {
            $a === $b => Difference::None,
            $this->omitNavigation($a) === $this->omitNavigation($b) => Difference::Navigation,
            default => Difference::Data,
        };
    }

    public function equalsExceptBookkeeping(string $a, string $b): bool
    {
        return $this->omitBookkeeping($a) === $this->omitBookkeeping($b);
    }

    /**
     * Reports whether $later is what a page view makes of $base: it may differ in the previous URL and
     * the list of flashed keys, and lack keys that were flashed. Unlike compare(), this is exact.
     */
    public function isOnlyNavigation(string $base, string $later): bool
    {
        $before = $this->decodeLosslessly($base);
        $after = $this->decodeLosslessly($later);
        if ($before === null || $after === null) {
            return false;
        }
        foreach ([...Arr::get($before, '_flash.old', []), ...Arr::get($before, '_flash.new', [])] as $key) {
            if (!Arr::has($after, $key)) {
                Arr::forget($before, $key);
            }
        }
        unset($before['_previous'], $before['_flash'], $after['_previous'], $after['_flash']);
        return serialize($before) === serialize($after);
    }

    /** @return array<mixed>|null null if the attributes cannot stand for the payload in a comparison */
    private function decodeLosslessly(string $data): ?array
    {
        $plaintext = $this->decrypt($data);
        $attributes = $this->decode($plaintext);
        // Without its class, a Serializable object ("C:") loses its contents. Others, such as an
        // ArrayObject, keep theirs even if they are serialized differently.
        $mayHaveSerializable = $this->serialization !== 'json' && str_contains($plaintext, ';C:');
        return $mayHaveSerializable && serialize($attributes) !== $plaintext ? null : $attributes;
    }

    /**
     * Also omits nested entries with the same keys. That can only affect the contention report,
     * never what is stored.
     */
    private function omitNavigation(string $plaintext): string
    {
        $entries = strstr($plaintext, '{') ?: $plaintext; // without PHP's count of the entries
        $key = $this->serialization === 'json' ? ',"_(?:previous|flash)":' : 's:[69]:"_(?:previous|flash)";a:\d+:';
        return preg_replace('/' . $key . self::ARRAY_BODY . '/', '', $entries) ?? $entries;
    }

    private function omitBookkeeping(string $data): string
    {
        $data = $this->decrypt($data);
        $attributes = $data === '' ? [] : $this->decode($data);
        return $attributes === null ? $data : serialize(array_diff_key($attributes, array_flip(self::BOOKKEEPING_KEYS)));
    }

    /** @return array<mixed>|null */
    private function decode(string $plaintext): ?array
    {
        $attributes = $this->serialization === 'json'
            ? json_decode($plaintext, true)
            : @unserialize($plaintext, ['allowed_classes' => false]);
        return is_array($attributes) ? $attributes : null;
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
