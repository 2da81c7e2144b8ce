<?php

/**
 * Reads the session ?other at each stage of its own session, and prints which of the two are locked.
 * A decorator adds ?id_prefix to the IDs that come from PHP.
 */

declare(strict_types=1);

use Coatcheck\Client\Client;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\NativeSessionStorage;
use Symfony\Component\HttpFoundation\Session\Storage\Proxy\SessionHandlerProxy;

require __DIR__ . '/../../autoload.php';

$client = Client::connect(getenv('SOCKET'));
$requests = new RequestStack();
$requests->push(Request::createFromGlobals());
$handler = new CoatcheckSessionHandler($client, ['prefix' => 'outside'], null, $requests);
$decorator = new class ($handler) extends SessionHandlerProxy {
    public function validateId($sessionId): bool
    {
        return parent::validateId($_GET['id_prefix'] . $sessionId);
    }

    public function read($sessionId): string
    {
        return parent::read($_GET['id_prefix'] . $sessionId);
    }

    public function write($sessionId, $data): bool
    {
        return parent::write($_GET['id_prefix'] . $sessionId, $data);
    }
};
$session = new Session(new NativeSessionStorage([], $decorator));
$requests->getMainRequest()->setSession($session);

$stages = [
    'before' => static fn () => null,
    'started' => static fn () => $session->set('count', 1),
    'migrated' => $session->migrate(...),
    'saved' => $session->save(...),
    'restarted' => static fn () => $session->set('count', 2),
    'saved again' => $session->save(...),
];
$isLocked = static function (string $id) use ($client): bool {
    $opened = $client->openSession($id, 'probe', 10, 0, 'unlocked', 'outside');
    $client->releaseSession($id, 'probe', 'outside');
    return !$opened->isLocked;
};
ob_start();
foreach ($stages as $name => $enter) {
    $enter();
    $handler->read($_GET['other']);
    $ids = array_filter(['own' => $_GET['id_prefix'] . session_id(), 'other' => $_GET['other']]);
    $locked = array_keys(array_filter($ids, $isLocked));
    echo "$name: ", implode(', ', $locked) ?: 'none', "\n";
}
