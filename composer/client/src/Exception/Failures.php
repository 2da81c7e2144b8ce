<?php

declare(strict_types=1);

namespace Coatcheck\Client\Exception;

/**
 * Creates the exception for a failure. This is the only table of error codes and classes.
 *
 * @internal
 */
final class Failures
{
    private const BY_CODE = [
        'busy' => BusyException::class,
        'refused' => RefusedException::class,
        'unreachable' => UnreachableOwnerException::class,
        'too_large' => TooLargeException::class,
        'protocol' => ProtocolException::class,
        'unavailable' => UnavailableException::class,
    ];

    /**
     * @param mixed $error the error of a response: [code, message, details]
     * @param bool $wasResent whether an earlier attempt may have carried out the request. It can be
     *     the reason for a refusal
     */
    public static function ofDaemon(
        string $socket,
        string $method,
        mixed $error,
        bool $wasResent = false,
    ): RequestFailed {
        if (!is_array($error) || !is_string($error[0] ?? null) || !is_string($error[1] ?? null)) {
            return ProtocolException::because(
                "coatcheck at $socket: $method: the daemon's error is not [code, message, details]"
            );
        }
        $class = self::BY_CODE[$error[0]] ?? InternalException::class;
        $details = is_array($error[2] ?? null) ? $error[2] : [];
        $sentence = str_starts_with($error[1], $method) ? $error[1] : "$method: $error[1]";
        $isUnknown = $error[0] === 'unreachable' || ($wasResent && $error[0] === 'refused');
        return $class::because("coatcheck at $socket: $sentence", $details, $isUnknown);
    }

    public static function ofExtension(\Coatcheck\Exception $exception): RequestFailed
    {
        // This package's class has the name of the extension's. There is none for a fault of the
        // daemon, nor for what only a newer extension has.
        $class = __NAMESPACE__ . strrchr($exception::class, '\\');
        $class = is_subclass_of($class, RequestFailed::class) ? $class : InternalException::class;
        // The extension does not say whether the connection broke before or after the request was
        // sent, so the outcome counts as unknown.
        $isUnknown = $exception instanceof \Coatcheck\UnreachableOwnerException
            || $exception instanceof \Coatcheck\TimeoutException
            || $exception instanceof \Coatcheck\ConnectionException;
        return $class::because($exception->getMessage(), $exception->getDetails(), $isUnknown, $exception);
    }
}
