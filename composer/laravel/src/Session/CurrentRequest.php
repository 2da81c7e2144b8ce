<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\SessionOptions;
use Illuminate\Container\Container;
use Illuminate\Contracts\Session\Session;
use Illuminate\Http\Request;
use Illuminate\Routing\Route;

/**
 * Provides the current session store, and the session options of the current route and path.
 */
final class CurrentRequest
{
    /** The route action key set by readOnlySession(). */
    public const READ_ONLY = 'coatcheck_read_only_session';

    /** The route action key set by mergeSession(). */
    public const MERGE = 'coatcheck_merge_session';

    /**
     * @param list<string> $readOnlyPaths Request::is() patterns
     * @param list<string> $mergePaths Request::is() patterns
     * @param RequestTracker|null $tracker null if sessions are only used in HTTP requests
     */
    public function __construct(
        private readonly array $readOnlyPaths = [],
        private readonly array $mergePaths = [],
        private readonly ?RequestTracker $tracker = null,
    ) {
    }

    /** Reports whether the application is handling no HTTP request, as in a command. */
    public function isAbsent(): bool
    {
        return $this->tracker !== null && !$this->tracker->isHandlingRequest();
    }

    /** @return \WeakReference<Request>|null the same object throughout a request */
    public function identity(): ?\WeakReference
    {
        $request = $this->request();
        return $request === null ? null : \WeakReference::create($request);
    }

    /** False for the request of a command or a task, whose path is that of the home page. */
    public function isRouted(): bool
    {
        return $this->request()?->route() !== null;
    }

    /** Returns SessionOptions::UNLOCKED for a read-only request, MERGE, or null for the configured mode. */
    public function findLockingMode(): ?string
    {
        $request = $this->request();
        return match (true) {
            self::matches($request, self::READ_ONLY, $this->readOnlyPaths) => SessionOptions::UNLOCKED,
            self::matches($request, self::MERGE, $this->mergePaths) => SessionOptions::MERGE,
            default => null,
        };
    }

    public function usesMergeMode(): bool
    {
        return self::matches($this->request(), self::MERGE, $this->mergePaths);
    }

    /**
     * Reports whether a session is known not to be this request's: $handler serves a store with another
     * ID, and the browser has not sent this one for a second store.
     */
    public function isOtherVisitor(#[\SensitiveParameter] string $id, \SessionHandlerInterface $handler): bool
    {
        $request = $this->request();
        if ($request === null || in_array($id, $request->cookies->all(), true)) {
            return false;
        }
        $store = $this->session();
        return CoatcheckSessionHandler::fromStore($store) === $handler && $store->getId() !== $id;
    }

    /** @param list<string> $paths */
    private static function matches(?Request $request, string $action, array $paths): bool
    {
        $route = $request?->route();
        return ($route instanceof Route && ($route->getAction()[$action] ?? false) === true)
            || ($request !== null && $paths !== [] && $request->is(...$paths));
    }

    /** Returns the store that StartSession starts and saves. */
    public function session(): ?Session
    {
        $container = Container::getInstance();
        return $container->bound('session') ? $container->make('session')->driver() : null;
    }

    /** Not cached, because under Octane every request has its own container. */
    private function request(): ?Request
    {
        $container = Container::getInstance();
        $request = $container->bound('request') ? $container->make('request') : null;
        return $request instanceof Request ? $request : null;
    }
}
