<?php

/** Stores one session for each kind of value, and prints their IDs. */

declare(strict_types=1);

// phpcs:disable PSR1.Classes.ClassDeclaration -- serialize() needs named classes

require __DIR__ . '/support.php';

class Account
{
    private int $id = 7;
}

final class Customer extends Account
{
}

$reference = 'alice';
$sessions = [
    'integer' => ['auth' => ['user.name' => 42]],
    'string' => ['auth' => ['user.name' => 'alice']],
    'reference' => ['auth' => ['user.name' => &$reference]],
    'property' => ['auth' => (object) ['user.name' => 'bob']],
    'private' => ['user' => new Customer()],
    'position' => ['users' => ['carol']],
    'zero' => ['auth' => ['user.name' => 0]],
    'zero-string' => ['auth' => ['user.name' => '0']],
    'empty' => ['auth' => ['user.name' => '']],
    'boolean' => ['auth' => ['user.name' => true]],
    'array' => ['auth' => ['user.name' => ['alice']]],
    'scalar-parent' => ['auth' => 'alice'],
    'missing' => ['n' => 1],
];
$keyPaths = ['private' => 'user.id', 'position' => 'users.0'];
foreach ($sessions as $id => $data) {
    session_id($id);
    session_start(['save_path' => "unix://{$_GET['socket']}?label_key=" . rawurlencode($keyPaths[$id] ?? 'auth.user\.name')]);
    $_SESSION = $data;
    session_write_close();
}
echo json_encode(array_keys($sessions));
