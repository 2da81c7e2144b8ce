<?php

declare(strict_types=1);

// Where a null value refers to a coatcheck.* directive, it is read from php.ini, with or without the
// extension.
return [

    // The daemon's socket: a path, or a DSN such as coatcheck:///path?timeout=5. Each store in
    // config/cache.php can override it with a `dsn` key. Null uses coatcheck.socket, which defaults
    // to /run/coatcheck/coatcheck.sock. In tests, coatcheck://memory needs no daemon.
    'dsn' => env('COATCHECK_DSN'),

    // Required. Separates the sessions, cache and locks of applications that share a daemon, including
    // a staging copy. Changing it logs everyone out and starts with an empty cache.
    'prefix' => env('COATCHECK_PREFIX'),

    // Replaces APP_ENV in the check for copies: only "production" may use a production site's prefix.
    'env' => env('COATCHECK_ENV'),

    // Required with tenants: what each has of its own. "separate" is sessions, cache and locks,
    // "sessions" only those, "cache" only cache and locks, and "shared" nothing.
    'tenants' => env('COATCHECK_TENANTS'),

    // Options for Coatcheck\Client\Client::connect(), such as ['timeout' => 2.0] (seconds).
    'options' => [],

    // Writes sessions both to the store that SESSION_DRIVER names and to coatcheck.
    'migration' => [

        // "trial" reads the old store, and gives up on coatcheck after 50 ms. "shadow" reads the old
        // store too, but waits for coatcheck. "live" reads coatcheck. Null turns dual writes off.
        'stage' => env('COATCHECK_MIGRATION_STAGE'),
    ],

    // Applies when SESSION_DRIVER=coatcheck, and during a migration. Set the session lifetime in
    // config/session.php.
    'session' => [

        // The whole session namespace. Null derives it from the prefix above and the Redis and cache
        // prefixes. Applications with the same value share sessions, regardless of those.
        'prefix' => env('COATCHECK_SESSION_PREFIX'),

        // The guard whose user ID labels each session, so that a user's sessions can be listed and
        // ended. Null uses auth.defaults.guard.
        'guard' => null,

        // A session key, such as "account.id", to take the label from instead of a guard.
        'label_key' => null,

        // How concurrent requests to one session are handled:
        // - false or null: no locking, as with Laravel's own drivers. Overlapping requests keep
        //   each other's changes if neither wrote what the other used.
        // - true: each request locks the session until it is saved.
        // - "merge": no locking; concurrent changes outside merge_keys conflict.
        'locking' => env('COATCHECK_SESSION_LOCKING', false),

        // Request::is() patterns that use merge mode regardless of "locking". For a single route,
        // call ->mergeSession().
        'merge' => [],

        // Keys that are independent of the rest of the session, such as ['last_seen', 'uploads.*'].
        // Laravel's own _token, _previous and _flash are always included.
        'merge_keys' => [],

        // The lock's lease in seconds. The daemon renews it while the process is alive, and releases
        // the lock as soon as the process exits. Null uses coatcheck.lock_lease, which defaults to
        // the daemon's lock.lease.
        'lock_lease' => null,

        // The maximum time to wait for the session lock, in seconds. Null uses coatcheck.lock_wait,
        // which defaults to 30.
        'lock_wait' => null,

        // What to do when lock_wait is exceeded:
        // - "unlocked": log a warning and continue without the lock.
        // - "readonly": continue, but discard changes to the session.
        // - "fail": throw Coatcheck\BusyException.
        // - null: use coatcheck.lock_failure, which defaults to "unlocked".
        'lock_failure' => null,

        // Request::is() patterns whose requests neither lock nor save the session. For a single
        // route, call ->readOnlySession().
        'read_only' => [],
    ],
];
