<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Client;
use Coatcheck\Client\Exception\InvalidArgumentException;
use Coatcheck\Client\SavePath;
use Coatcheck\Client\SessionOptions;

/**
 * The settings of a session handler. Names, defaults and values are those of the extension
 * (coatcheck.lock_wait and so on), so a site can switch between the two. The settings socket,
 * transport, persistent and codec exist only here.
 *
 * session.save_path can contain the socket and settings, as for the extension:
 * unix:///run/coatcheck/coatcheck.sock?lock_wait=10&prefix=shop. They override the options of
 * register(). A directory, as for the files handler, selects the session namespace.
 */
final class Settings
{
    private const OF_SAVE_PATH = [
        'lock_wait' => 30, 'lock_lease' => 30, 'lock_failure' => 'unlocked', 'session_locking' => true, 'prefix' => '',
        'timeout_ms' => 5000, 'connect_timeout_ms' => 1000, 'merge_keys' => '',
    ];
    private const DEFAULTS = self::OF_SAVE_PATH + [
        'socket' => Client::DEFAULT_SOCKET, 'transport' => 'auto', 'persistent' => true, 'codec' => 'auto',
    ];
    private const MAX_MS = 86_400_000;

    public readonly string $socket;
    public readonly SessionOptions $session;

    /** @var array<string, mixed> the options of Client::connect() */
    public readonly array $connection;

    /**
     * @param array<string, mixed> $options
     * @param string $directory from SavePath::resolveDirectory()
     *
     * @throws InvalidArgumentException when a name or value is invalid
     */
    public function __construct(array $options = [], string $directory = '')
    {
        self::checkNames($options, self::DEFAULTS);
        $options += self::DEFAULTS;
        $this->socket = is_string($options['socket'])
            ? preg_replace('#^(unix|coatcheck)://#i', '', $options['socket'])
            : '';
        if (!str_starts_with($this->socket, '/')) {
            throw SessionOptions::bad('socket', $options['socket'], 'the absolute path of a Unix socket');
        }
        $this->session = new SessionOptions([
            'prefix' => $options['prefix'],
            'locking' => SessionOptions::locking($options['session_locking'], 'session_locking'),
            'merge_keys' => $options['merge_keys'],
            'lock_lease' => $options['lock_lease'],
            'lock_wait' => $options['lock_wait'],
            'lock_failure' => $options['lock_failure'],
        ], $directory);
        $this->connection = [
            'connect_timeout' => self::milliseconds('connect_timeout_ms', $options['connect_timeout_ms']) / 1000,
            'timeout' => self::milliseconds('timeout_ms', $options['timeout_ms']) / 1000,
            'transport' => $options['transport'],
            'persistent' => $options['persistent'],
            'codec' => $options['codec'],
        ];
    }

    /**
     * Returns the settings for PHP's session.save_path.
     *
     * @param array<string, mixed> $options the options of register()
     *
     * @throws InvalidArgumentException when the path is invalid or contains a setting that is not
     *     allowed there
     */
    public static function withSavePath(array $options, string $savePath): self
    {
        if (SavePath::isSocket($savePath)) {
            return new self(['socket' => $savePath] + $options);
        }
        if (stripos($savePath, 'unix:') !== 0) {
            $directory = SavePath::resolveDirectory($savePath) ?? throw new InvalidArgumentException(sprintf(
                '"%.100s" is neither a directory nor a socket; use an absolute path or unix:///path?option=value',
                $savePath,
            ));
            return new self($options, $directory);
        }
        [$path, $query] = explode('?', $savePath, 2) + [1 => ''];
        $path = (string) preg_replace('#^unix:(//)?#i', '', $path);
        if ($path !== '') {
            $options['socket'] = $path;
        }
        $given = [];
        foreach (array_filter(explode('&', $query), 'strlen') as $pair) {
            [$name, $value] = explode('=', $pair, 2) + [1 => null];
            if ($value === null) {
                throw new InvalidArgumentException("the option $name needs a value as in name=value");
            }
            $given[$name] = rawurldecode($value);
        }
        self::checkNames($given, self::OF_SAVE_PATH);
        return new self($given + $options);
    }

    /** True when both settings lead to the same daemon in the same way. */
    public function reachAs(self $other): bool
    {
        return $this->socket === $other->socket && $this->connection === $other->connection;
    }

    /**
     * @param array<string, mixed> $options
     * @param array<string, mixed> $known
     */
    private static function checkNames(array $options, array $known): void
    {
        foreach (array_diff_key($options, $known) as $name => $value) {
            throw SessionOptions::unknown($name, array_keys($known));
        }
    }

    private static function milliseconds(string $name, mixed $value): int
    {
        return filter_var($value, FILTER_VALIDATE_INT, ['options' => ['min_range' => 1, 'max_range' => self::MAX_MS]])
            ?: throw SessionOptions::bad($name, $value, 'whole milliseconds, 1 to ' . self::MAX_MS);
    }
}
