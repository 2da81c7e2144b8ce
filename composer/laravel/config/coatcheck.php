<?php

declare(strict_types=1);

return [

    // The daemon's socket: a path, or a DSN such as coatcheck:///path?timeout=5. Each store in
    // config/cache.php can override it with a `dsn` key.
    'dsn' => env('COATCHECK_DSN', '/run/coatcheck/coatcheck.sock'),

    // Options for Coatcheck\Client\Client::connect(), such as ['timeout' => 2.0] (seconds).
    'options' => [],

    // Applies when SESSION_DRIVER=coatcheck. Set the session lifetime in config/session.php.
    'session' => [

        // The session namespace. By default it is derived from the session.files directory, which
        // isolates applications just as the file driver does. Set it if that directory differs
        // between releases or hosts, or to share sessions between applications.
        'prefix' => env('COATCHECK_SESSION_PREFIX'),

        // How concurrent requests to one session are handled:
        // - true: each request locks the session until it is saved.
        // - "merge": no locking; concurrent changes outside merge_keys conflict.
        // - false: no locking; the last write wins.
        'locking' => true,

        // Request::is() patterns that use merge mode regardless of "locking". For a single route,
        // call ->mergeSession().
        'merge' => [],

        // Keys that are independent of the rest of the session, such as ['last_seen', 'uploads.*'].
        // Laravel's own _token, _previous and _flash are always included.
        'merge_keys' => [],

        // The lock's lease in seconds. The daemon renews it while the process is alive, up to
        // lock.max_hold (10 minutes by default), and releases the lock as soon as the process
        // exits.
        'lock_lease' => 30,

        // The maximum time to wait for the session lock, in seconds.
        'lock_wait' => 30,

        // What to do when lock_wait is exceeded:
        // - "unlocked": log a warning and continue without the lock.
        // - "readonly": continue, but discard changes to the session.
        // - "fail": throw Coatcheck\BusyException.
        'lock_failure' => 'unlocked',

        // Request::is() patterns whose requests neither lock nor save the session. For a single
        // route, call ->readOnlySession().
        'read_only' => [],
    ],
];
