<?php

declare(strict_types=1);

return [

    // The daemon's socket, as a path or coatcheck:///path?timeout=5. A cache store in
    // config/cache.php can have its own `dsn`.
    'dsn' => env('COATCHECK_DSN', '/run/coatcheck/coatcheck.sock'),

    // More options of Coatcheck\Client\Client::connect(), such as ['timeout' => 2.0] in seconds.
    'options' => [],

    // For SESSION_DRIVER=coatcheck. The sessions' lifetime is in config/session.php.
    'session' => [

        // The session namespace. Null derives it from the directory in session.files, so
        // applications are as separate as with the file driver. Set a name if that directory
        // differs between releases or hosts, or to share sessions between applications.
        'prefix' => env('COATCHECK_SESSION_PREFIX'),

        // True: only one request at a time uses a session, from its start until it is saved.
        // "merge": requests do not wait, and concurrent changes conflict unless they are to
        // merge_keys. False: requests do not wait, and the last one to save wins.
        'locking' => true,

        // Paths whose sessions are merged, as patterns of Request::is(). "locking" applies to all
        // others. For a single route, use ->mergeSession().
        'merge' => [],

        // Keys that are independent of the rest of the session, such as ['last_seen', 'uploads.*'].
        // Laravel's own _token, _previous and _flash are always included.
        'merge_keys' => [],

        // Seconds that the lock lasts after the daemon loses sight of the process. The daemon
        // renews the lock while the process lives, for lock.max_hold (10 minutes) at most, and
        // frees it at once when the process dies.
        'lock_lease' => 30,

        // Seconds that a request waits for a session that another request holds.
        'lock_wait' => 30,

        // What happens after lock_wait: "unlocked" goes on without the lock and logs a warning,
        // "readonly" goes on and does not save, "fail" throws
        // Coatcheck\BusyException.
        'lock_failure' => 'unlocked',

        // Paths that only read their session, as patterns of Request::is(). These requests take no
        // lock, do not wait and save nothing. For a single route, use ->readOnlySession().
        'read_only' => [],
    ],
];
