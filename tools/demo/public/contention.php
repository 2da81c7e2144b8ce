<?php

/** Sends slow and fast requests on one session, and shows the daemon's contention report. */

declare(strict_types=1);

namespace Coatcheck\Demo;

require __DIR__ . '/../src/session.php';
require __DIR__ . '/../src/view.php';
require __DIR__ . '/../src/FanOut.php';

header("Content-Security-Policy: default-src 'self'; frame-ancestors 'none'");
header('X-Content-Type-Options: nosniff');

$responses = [];
if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    if (!startSession('on')) {
        http_response_code(503);
        exit("failed to start the session\n");
    }
    $_SESSION['hits'] = 0;
    $cookie = [session_name() => session_id()];
    session_write_close();

    $slow = isset($_POST['fixed']) ? '/report.php?fixed=1' : '/report.php';
    $responses = FanOut::toDemo()->getAll([$slow, '/hit.php', $slow, '/hit.php', '/hit.php'], $cookie);
}
$routes = coatcheck_call('server.status', ['contention' => true])['contention']['routes'];
?>
<!DOCTYPE html>
<html lang="en">
<head>
    <meta charset="utf-8">
    <meta name="viewport" content="width=device-width, initial-scale=1">
    <title>Who blocks whom – coatcheck demo</title>
    <link rel="stylesheet" href="/theme.css">
    <link rel="stylesheet" href="/style.css">
    <link rel="icon" href="/icon.svg" type="image/svg+xml">
</head>
<body>
<header>
    <h1><img src="/icon.svg" alt="" width="40" height="40">coatcheck</h1>
    <p>One visitor sends five requests at once. Which route makes the others wait? <a href="/">Back to the demo</a></p>
</header>
<main>
    <section aria-labelledby="requests">
        <h2 id="requests">Five concurrent requests</h2>
        <div class="card">
            <?= $responses === [] ? '' : renderChart($responses, max(array_column($responses, 'duration_ms'))) ?>
            <form method="post"><button id="send">Send the requests</button></form>
            <form method="post"><button id="send-fixed" name="fixed">Send them with the suggestion applied</button></form>
        </div>
    </section>

    <section aria-labelledby="report">
        <h2 id="report">Who blocks whom</h2>
        <p>This is the report of <code>coatcheck contention</code> and of the status page, for the last hour.</p>
        <div class="cards">
            <?= $routes === [] ? '<p>No request has waited yet.</p>' : implode('', array_map(renderBlockingRoute(...), $routes)) ?>
        </div>
    </section>
</main>
</body>
</html>
