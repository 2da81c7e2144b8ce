<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Client;
use Coatcheck\Client\IniSettings;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\SavePath;
use Coatcheck\Client\SessionOptions;
use Coatcheck\InvalidArgumentException;

/**
 * Session handler settings. They have the names of the extension's INI settings, which also supply
 * the defaults, with the addition of transport.
 *
 * A session.save_path such as unix:///run/coatcheck/coatcheck.sock?lock_wait=10 overrides the
 * options passed to register(). A directory path selects the session namespace.
 */
final class Settings
{
    private const SAVE_PATH_OPTIONS = [
        'lock_wait', 'lock_lease', 'lock_failure', 'session_locking', 'prefix', 'timeout_ms', 'connect_timeout_ms',
        'merge_keys', 'label_key',
    ];

    public readonly string $socket;
    public readonly SessionOptions $session;

    /** @var array<string, mixed> the options of Client::connect() */
    public readonly array $connection;

    /**
     * @param array<string, mixed> $options
     * @param string $directory from SavePath::resolveDirectory()
     *
     * @throws InvalidArgumentException if a name or value is invalid
     */
    public function __construct(array $options = [], string $directory = '', ?Stage $stage = null)
    {
        self::rejectUnknownOptions($options, [...self::SAVE_PATH_OPTIONS, 'socket', 'transport']);
        $options += ['socket' => Client::getDefaultSocket()];
        // The transports read coatcheck.timeout_ms themselves.
        foreach (array_diff(self::SAVE_PATH_OPTIONS, ['timeout_ms']) as $name) {
            $options[$name] ??= IniSettings::get($name);
        }
        $this->socket = is_string($options['socket'])
            ? preg_replace('#^(unix|coatcheck)://#i', '', $options['socket'])
            : '';
        if (!str_starts_with($this->socket, '/') && !IniSettings::isInvalidSocket($this->socket)) {
            throw SessionOptions::createInvalidValueError('socket', $options['socket'], 'the absolute path of a Unix socket');
        }
        foreach (['merge_keys', 'label_key'] as $name) {
            // PHP's INI parser passes a trailing "# note" on as a part of the value.
            if (is_string($options[$name]) && preg_match('/(^|[ \t])#/', $options[$name]) === 1) {
                $expected = 'only keys: "#" starts no comment, so use ";", or "\#" in a key';
                throw SessionOptions::createInvalidValueError($name, $options[$name], $expected);
            }
        }
        $this->session = new SessionOptions([
            'prefix' => $options['prefix'],
            'locking' => isset($options['session_locking'])
                ? SessionOptions::parseLockingMode($options['session_locking'], 'session_locking')
                : null,
            'merge_keys' => $options['merge_keys'],
            'label_key' => $options['label_key'],
            'lock_lease' => $options['lock_lease'],
            'lock_wait' => $options['lock_wait'],
            'lock_failure' => $options['lock_failure'],
        ], $directory, $stage);
        $connection = array_intersect_key($options, ['transport' => true]);
        if (isset($options['connect_timeout_ms'])) {
            $connection['connect_timeout'] = SessionOptions::parseMilliseconds('connect_timeout_ms', $options['connect_timeout_ms']) / 1000;
        }
        if (isset($options['timeout_ms'])) {
            $connection['timeout'] = SessionOptions::parseMilliseconds('timeout_ms', $options['timeout_ms']) / 1000;
            $connection['transport'] ??= 'stream'; // the extension would use coatcheck.timeout_ms
        }
        $this->connection = $connection;
    }

    /**
     * Returns the settings for PHP's session.save_path.
     *
     * @param array<string, mixed> $options the options of register()
     *
     * @throws InvalidArgumentException if the path is invalid or contains a setting that is not
     *     allowed there
     */
    public static function withSavePath(array $options, string $savePath, ?Stage $stage = null): self
    {
        if (SavePath::isSocket($savePath)) {
            return new self(['socket' => $savePath] + $options, stage: $stage);
        }
        if (stripos($savePath, 'unix:') !== 0) {
            $directory = SavePath::resolveDirectory($savePath) ?? throw new InvalidArgumentException(sprintf(
                '"%.100s" is neither a directory nor a socket; use an absolute path or unix:///path?option=value. '
                    . 'If it is left over from Redis or memcached, replace it with a directory that only this site uses, which need not exist',
                explode('?', $savePath)[0], // the options of a Redis address can contain its password
            ));
            return new self($options, $directory, $stage);
        }
        [$path, $query] = explode('?', $savePath, 2) + [1 => ''];
        $path = (string) preg_replace('#^unix:(//)?#i', '', $path);
        if ($path !== '') {
            $options['socket'] = $path;
        }
        $overrides = [];
        foreach (array_filter(explode('&', $query), 'strlen') as $pair) {
            [$name, $value] = explode('=', $pair, 2) + [1 => null];
            if ($value === null) {
                throw new InvalidArgumentException("option $name requires a value (name=value)");
            }
            $overrides[$name] = rawurldecode($value);
        }
        self::rejectUnknownOptions($overrides, self::SAVE_PATH_OPTIONS);
        return new self($overrides + $options, stage: $stage);
    }

    /** Reports whether a client created with $other can be reused for these settings. */
    public function hasSameConnection(self $other): bool
    {
        return $this->socket === $other->socket && $this->connection === $other->connection;
    }

    /**
     * @param array<string, mixed> $options
     * @param list<string> $known
     */
    private static function rejectUnknownOptions(array $options, array $known): void
    {
        $unknown = array_key_first(array_diff_key($options, array_flip($known)));
        if ($unknown !== null) {
            throw SessionOptions::createUnknownOptionError($unknown, $known);
        }
    }
}
