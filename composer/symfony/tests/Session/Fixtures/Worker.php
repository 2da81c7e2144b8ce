<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session\Fixtures;

use Coatcheck\Client\Client;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\NativeSessionStorage;
use Symfony\Component\HttpKernel\EventListener\SessionListener;

/**
 * Serves random requests from several visitors with one handler. It is also the handler's transport,
 * so that it can inspect every call and make some fail.
 */
final class Worker implements TransportInterface
{
    private const VISITORS = ['alice', 'bob', 'mallory'];
    private const INJECTED = 'injected failure';

    private readonly CoatcheckSessionHandler $handler;
    private readonly string $prefix;

    /** @var array<string, string> by visitor */
    private array $cookies = [];

    /** @var array<string, true> the IDs that earlier requests have used */
    private array $earlierIds = [];

    /** @var array<string, true> */
    private array $currentIds = [];
    private string $presentedId = '';

    public function __construct(private readonly Client $client, string $locking)
    {
        $this->prefix = bin2hex(random_bytes(8));
        // Nothing runs concurrently, so a request could only be waiting for a leaked lock.
        $options = ['prefix' => $this->prefix, 'locking' => $locking, 'lock_wait' => 0, 'lock_failure' => 'fail'];
        $this->handler = new CoatcheckSessionHandler(new Client($this), $options);
    }

    /** @throws \LogicException if visitors are not isolated, or one loses a session */
    public function serveRequest(): void
    {
        $visitor = self::VISITORS[mt_rand(0, 2)];
        $this->presentedId = [$this->cookies[$visitor] ?? '', '', bin2hex(random_bytes(16))][max(0, mt_rand(-9, 2))];
        $session = new Session(new NativeSessionStorage([], $this->handler));
        $session->setId($this->presentedId);
        try {
            if (mt_rand(0, 9) > 0) {
                $this->useSession($session, $visitor);
            }
        } catch (CoatcheckException $e) {
            self::check($e->getMessage() === self::INJECTED, $e->getMessage());
        }
        (new SessionListener())->reset();
        if (mt_rand(0, 1) === 1) {
            Client::endRequest();
        }
        $this->earlierIds += $this->currentIds;
        $this->checkStoredSessions();
    }

    public function call(string $method, array $params = []): mixed
    {
        $id = $params['id'];
        $isAccessible = $id === $this->presentedId || !isset($this->earlierIds[$id]);
        // A request may release the lock that an earlier one has left behind.
        self::check($isAccessible || $method === 'session.release', "$method for another request's ID");
        $this->currentIds[$id] = true;
        $failure = $method === 'session.release' ? 0 : mt_rand(0, 39);
        if ($failure === 1) {
            throw new CoatcheckException(self::INJECTED);
        }
        $response = $this->client->call($method, $params);
        return $failure === 2 ? throw new CoatcheckException(self::INJECTED) : $response;
    }

    public function pipeline(array $calls): array
    {
        throw new \LogicException('unexpected pipeline');
    }

    public function socket(): string
    {
        return $this->client->getTransport()->socket();
    }

    private function useSession(Session $session, string $visitor): void
    {
        $storedOwner = $this->readStoredOwner($this->presentedId);
        self::check($session->get('owner') === $storedOwner, "$visitor did not get the presented session");
        for ($steps = mt_rand(0, 4); $steps > 0; $steps--) {
            match (mt_rand(0, 9)) {
                0, 1, 2 => $session->replace(['owner' => $visitor, 'value' => mt_rand()]),
                3 => self::check(@$session->migrate(false), 'migrate() failed'), // PHP warns if write() throws
                4 => $session->migrate(true),
                5 => $session->invalidate(),
                6 => $session->clear(),
                7 => $session->save(),
                8 => session_create_id(),
                9 => session_reset(),
            };
            self::check($session->get('owner', $visitor) === $visitor, "$visitor read another visitor's data");
        }
        if (mt_rand(0, 4) > 0) {
            $session->save();
            $this->cookies[$visitor] = $session->getId();
        }
    }

    private function checkStoredSessions(): void
    {
        foreach ($this->cookies as $visitor => $id) {
            $owner = $this->readStoredOwner($id);
            self::check($owner === null || $owner === $visitor, "the session of $visitor has the data of $owner");
        }
    }

    private function readStoredOwner(string $id): ?string
    {
        $data = $id === '' ? '' : $this->client->openSession($id, prefix: $this->prefix)->data;
        return preg_match('/"owner";s:\d+:"(\w+)"/', $data, $match) === 1 ? $match[1] : null;
    }

    private static function check(bool $condition, string $violation): void
    {
        if (!$condition) {
            throw new \LogicException($violation);
        }
    }
}
