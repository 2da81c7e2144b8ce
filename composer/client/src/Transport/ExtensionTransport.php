<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Exception\Failures;
use Coatcheck\Client\Exception\InvalidArgumentException;
use Coatcheck\Client\Exception\RequestFailed;

/**
 * Sends requests by the extension's coatcheck_call(), with the socket of coatcheck.socket and the
 * extension's time limits. The extension keeps one connection for each socket in a process, ends
 * bound locks with the PHP request and handles forks.
 */
final class ExtensionTransport implements Transport
{
    /** @param string $socket must be the extension's */
    public function __construct(private readonly string $socket)
    {
        if (!self::serves($socket)) {
            throw new InvalidArgumentException(extension_loaded('coatcheck')
                ? 'the extension\'s socket is ' . self::configuredSocket() . " (coatcheck.socket), not $socket"
                : 'the extension coatcheck is not loaded');
        }
    }

    /** True when the extension is loaded and its setting coatcheck.socket is this path. */
    public static function serves(string $socket): bool
    {
        return extension_loaded('coatcheck') && self::configuredSocket() === $socket;
    }

    /** Client::endRequest() for all connections of the extension. */
    public static function endRequest(): void
    {
        if (extension_loaded('coatcheck')) {
            coatcheck_end_request();
        }
    }

    public function call(string $method, array $params = []): mixed
    {
        try {
            return coatcheck_call($method, $params);
        } catch (\Coatcheck\Exception $failure) {
            throw Failures::ofExtension($failure);
        } catch (\ValueError $error) {
            throw new InvalidArgumentException("$method: {$error->getMessage()}", 0, $error);
        }
    }

    public function pipeline(array $calls): array
    {
        try {
            $answers = coatcheck_pipeline($calls);
        } catch (\Coatcheck\Exception $failure) {
            throw Failures::ofExtension($failure);
        } catch (\ValueError | \TypeError $error) {
            throw new InvalidArgumentException($error->getMessage(), 0, $error);
        }
        return array_map(
            static fn ($answer) => $answer instanceof \Coatcheck\Exception ? Failures::ofExtension($answer) : $answer,
            $answers,
        );
    }

    public function socket(): string
    {
        return $this->socket;
    }

    private static function configuredSocket(): string
    {
        $socket = (string) ini_get('coatcheck.socket');
        return strncasecmp($socket, 'unix://', 7) === 0 ? substr($socket, 7) : $socket;
    }
}
