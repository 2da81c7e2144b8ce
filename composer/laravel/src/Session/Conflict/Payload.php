<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Conflict;

use Illuminate\Contracts\Encryption\DecryptException;
use Illuminate\Contracts\Encryption\Encrypter;
use Illuminate\Support\Arr;

/**
 * Decodes, compares and merges Laravel session payloads.
 *
 * @internal
 */
final class Payload
{
    /** The keys that Laravel maintains on its own. They are always merge keys. */
    public const BOOKKEEPING_KEYS = ['_token', '_previous', '_flash'];

    /** The bookkeeping keys that change with every page view. */
    public const NAVIGATION_KEYS = ['_previous' => true, '_flash' => true];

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

    /** @param array<mixed> $attributes */
    public static function hasOnlyBookkeeping(array $attributes): bool
    {
        return array_diff_key($attributes, array_flip(self::BOOKKEEPING_KEYS)) === [];
    }

    public function compare(string $a, string $b): Difference
    {
        // Encryption is randomized, so only plaintexts can be compared.
        $plaintexts = [$this->decrypt($a), $this->decrypt($b)];
        if ($plaintexts[0] === $plaintexts[1]) {
            return Difference::None;
        }
        [$first, $second] = array_map($this->omitNavigation(...), $plaintexts);
        return $first !== null && $first === $second ? Difference::Navigation : Difference::Data;
    }

    public function equalsExceptBookkeeping(string $a, string $b): bool
    {
        return $this->omitBookkeeping($a) === $this->omitBookkeeping($b);
    }

    /**
     * Reports whether $later is what a page view makes of $base: it may differ in the previous URL and
     * the list of flashed keys, and lack keys that were flashed.
     */
    public function isOnlyNavigation(string $base, string $later): bool
    {
        $before = $this->decode($base);
        $after = $this->decode($later);
        return $before !== null && $after !== null && self::isPageView($before, $after);
    }

    /**
     * Decides what to store with locking or in merge mode, if one request has changed $base to $incoming,
     * and another to $stored.
     *
     * A late write stores the keys that it has changed. Otherwise a page view gives way to the other
     * write, and nothing is combined: that could pair one user's name with another's verification.
     *
     * @return array<mixed>|null null leaves the conflict to the daemon, which merges only declared keys
     */
    public function resolveConflict(string $base, string $incoming, string $stored, bool $isLateWrite): ?array
    {
        [$before, $ours, $theirs] = array_map($this->decode(...), [$base, $incoming, $stored]);
        $result = match (true) {
            $before === null, $ours === null, $theirs === null => null,
            $isLateWrite => self::applyChanges($before, $ours, $theirs),
            self::isPageView($before, $ours) => $theirs,
            self::isPageView($before, $theirs) => $ours,
            default => null,
        };
        if ($result === null) {
            return null;
        }
        $lastToNavigate = Arr::get($ours, '_previous') === Arr::get($before, '_previous') ? $theirs : $ours;
        return array_replace($result, Arr::only($lastToNavigate, '_previous'));
    }

    /**
     * @param array<mixed> $attributes
     *
     * @throws \JsonException if JSON cannot represent them, because storing the failure would erase the session
     */
    public static function encode(array $attributes, ?string $serialization): string
    {
        return $serialization === 'json' ? json_encode($attributes, JSON_INVALID_UTF8_SUBSTITUTE | JSON_THROW_ON_ERROR) : serialize($attributes);
    }

    /** @param array<mixed> $attributes */
    public function seal(array $attributes): string
    {
        $plaintext = self::encode($attributes, $this->serialization);
        return $this->encrypter?->encrypt($plaintext) ?? $plaintext;
    }

    /**
     * Instantiates the application's classes only if the data would not survive otherwise, because
     * their __wakeup() and __destruct() methods can have side effects.
     *
     * @return array<mixed>|null the attributes, or null if $data is not a Laravel session
     */
    public function decode(string $data): ?array
    {
        return $this->decodePlaintext($this->decrypt($data));
    }

    /** @return array<mixed>|null */
    private function decodePlaintext(string $plaintext): ?array
    {
        if ($plaintext === '') {
            return [];
        }
        if ($this->serialization === 'json') {
            $attributes = json_decode($plaintext, true);
        } else {
            $withoutClasses = @unserialize($plaintext, ['allowed_classes' => false]);
            $attributes = serialize($withoutClasses) === $plaintext ? $withoutClasses : self::unserializeObjects($plaintext);
        }
        return is_array($attributes) ? $attributes : null;
    }

    /** @return mixed null if a Serializable object has lost its contents, because its class is missing */
    private static function unserializeObjects(string $plaintext): mixed
    {
        $value = @unserialize($plaintext);
        return substr_count(serialize($value), ';C:') === substr_count($plaintext, ';C:') ? $value : null;
    }

    /**
     * Applies to $target the top-level keys in which $after differs from $before. The flash data of
     * both lasts for one more request.
     */
    private static function applyChanges(array $before, array $after, array $target): array
    {
        $before = self::omitAgedFlashData($before, $after); // the target may have flashed a key anew
        $result = array_diff_key($target, array_diff_key($before, $after));
        foreach ($after as $key => $value) {
            if (!array_key_exists($key, $before) || serialize($before[$key]) !== serialize($value)) {
                $result[$key] = $value;
            }
        }
        $flashedKeys = array_merge(Arr::get($target, '_flash.old', []), Arr::get($after, '_flash.old', []));
        $result['_flash']['old'] = array_values(array_unique($flashedKeys));
        return $result;
    }

    private static function isPageView(array $before, array $after): bool
    {
        $before = self::omitAgedFlashData($before, $after);
        unset($before['_previous'], $before['_flash'], $after['_previous'], $after['_flash']);
        return serialize($before) === serialize($after);
    }

    /** Returns $before without the flashed values that $after no longer has. */
    private static function omitAgedFlashData(array $before, array $after): array
    {
        foreach (array_merge(Arr::get($before, '_flash.old', []), Arr::get($before, '_flash.new', [])) as $key) {
            if (!Arr::has($after, $key)) {
                Arr::forget($before, $key);
            }
        }
        return $before;
    }

    private function omitNavigation(string $plaintext): ?string
    {
        $attributes = $plaintext === '' ? null : $this->decodePlaintext($plaintext);
        return $attributes === null ? null : serialize(array_diff_key($attributes, self::NAVIGATION_KEYS));
    }

    private function omitBookkeeping(string $data): string
    {
        $attributes = $this->decode($data);
        return $attributes === null ? $this->decrypt($data) : serialize(array_diff_key($attributes, array_flip(self::BOOKKEEPING_KEYS)));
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
