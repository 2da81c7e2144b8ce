<?php

declare(strict_types=1);

namespace Outcomes;

use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;

/**
 * Connects a long-running worker to worker_test.go, which passes requests over a socket as
 * RoadRunner does. PHP's superglobals and response headers are not involved.
 */
final class WorkerConnection
{
    /** @var resource */
    private $socket;

    public function __construct()
    {
        $this->socket = stream_socket_client('unix://' . getenv('WORKER_SOCKET'));
        stream_set_timeout($this->socket, 3600); // a worker can be idle for most of a test
    }

    /** Returns the next request, or null if the test has disconnected. */
    public function receive(): ?Request
    {
        $line = fgets($this->socket);
        if ($line === false) {
            return null;
        }
        $message = json_decode($line, true, flags: JSON_THROW_ON_ERROR);
        parse_str($message['Body'], $form);
        $cookies = array_map(rawurldecode(...), $message['Cookies']);
        $request = Request::create($message['URL'], $message['Method'], $form, $cookies);
        $request->headers->add($message['Header']);
        return $request;
    }

    public function respond(Response $response): void
    {
        fwrite($this->socket, json_encode([
            'Status' => $response->getStatusCode(),
            'Cookies' => array_map(strval(...), $response->headers->getCookies()),
            'Body' => $response->getContent(),
        ], JSON_THROW_ON_ERROR) . "\n");
    }
}
