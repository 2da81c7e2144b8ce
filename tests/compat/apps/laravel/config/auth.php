<?php

declare(strict_types=1);

// The database session driver asks the default guard for the user.
return [
    'defaults' => ['guard' => 'web'],
    'guards' => ['web' => ['driver' => 'session', 'provider' => 'users']],
    'providers' => [
        'users' => getenv('DATABASE_CONNECTION')
            ? ['driver' => 'database', 'table' => 'users']
            : ['driver' => 'eloquent', 'model' => Illuminate\Auth\GenericUser::class],
    ],
];
