<?php

/**
 * Polyfills for the extension's coatcheck_session_*() functions.
 */

declare(strict_types=1);

use Coatcheck\Client\SessionHandle;
use Coatcheck\Session\ActiveHandler;

if (!function_exists('coatcheck_session_handle')) {
    /**
     * Returns the handle that identifies a session ID in listings and logs.
     */
    function coatcheck_session_handle(string $id): string
    {
        return SessionHandle::of($id);
    }

    /**
     * Lists up to 1,000 of this site's sessions with a label.
     *
     * @return list<array{handle: string, current: bool, locked: bool, size: int, ttl_ms: int}>
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_list(string $label): array
    {
        return ActiveHandler::listSessions($label);
    }

    /**
     * Destroys the session with this label and handle. Returns false if this site has none.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end(string $label, string $handle): bool
    {
        return ActiveHandler::endSession($label, $handle);
    }

    /**
     * Destroys this site's sessions with the label, except the current one. Returns the count.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end_others(string $label): int
    {
        return ActiveHandler::endOtherSessions($label);
    }

    /**
     * Destroys this site's sessions with the label, including the current one. Returns the count.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end_all(string $label): int
    {
        return ActiveHandler::endAllSessions($label);
    }
}

if (!function_exists('coatcheck_session_last_error')) {
    /** Returns why the session was not saved, such as "conflict" or "destroyed", or null. */
    function coatcheck_session_last_error(): ?string
    {
        return ActiveHandler::lastError();
    }
}
