<?php

/** Sends slow and fast requests on one session, and shows the daemon's contention report. */

declare(strict_types=1);

namespace Coatcheck\Demo;

require __DIR__ . '/../src/session.php';
require __DIR__ . '/../src/view.php';
require __DIR__ . '/../src/FanOut.php';

/** The slow route of each button. */
const SLOW_ROUTES = ['slow' => '/report.php', 'fixed' => '/report.php?fixed=1', 'stuck' => '/report.php?stuck=1'];

$run = $_POST['run'] ?? null;
$responses = [];
if (is_string($run) && isset(SLOW_ROUTES[$run])) {
    $cookie = createRunSession(['cart' => 0]);
    $responses = FanOut::toDemo()->getAll([SLOW_ROUTES[$run], '/cart.php', '/cart.php', '/cart.php'], $cookie, headStartSeconds: 0.05);
    endRunSession();
}
$routes = array_filter(
    coatcheck_call('server.status', ['contention' => true])['contention']['routes'],
    static fn (array $route): bool => in_array(basename($route['route']), ['report.php', 'cart.php'], true),
);
$statusUrl = getStatusUrl();

beginPage('Who blocks whom – coatcheck demo', 'One visitor sends four requests at once. Which route makes the others wait?');
?>
    <section aria-labelledby="requests">
        <h2 id="requests">Four concurrent requests</h2>
        <div class="card">
            <?= $responses === [] ? '' : renderChart($responses, isLabeled: true) ?>
            <form method="post" data-pending="Sending the requests…">
                <input type="hidden" name="run" value="slow"><button id="send">Send the requests</button>
            </form>
            <form method="post" data-pending="Sending the requests…">
                <input type="hidden" name="run" value="fixed"><button id="send-fixed">Send them with the suggestion applied</button>
            </form>
        </div>
    </section>

    <section aria-labelledby="report">
        <h2 id="report">Who blocks whom</h2>
        <p>These are this page’s routes in the report of <code>coatcheck contention</code>, for the last hour.</p>
        <div class="cards">
            <?= $routes === [] ? '<p>No request has waited yet.</p>' : implode('', array_map(renderBlockingRoute(...), $routes)) ?>
        </div>
    </section>

    <?php if ($statusUrl !== null) : ?>
        <section aria-labelledby="stuck">
            <h2 id="stuck">Release a stuck lock</h2>
            <p>Now the slow route hangs for 25 s. Meanwhile, open the
                <a href="<?= escapeHtml($statusUrl) ?>#locks" target="_blank">status page</a> and release its lock.
                The waiting requests finish immediately.</p>
            <?= $run === 'stuck' ? renderStuckOutcome($responses) : '' ?>
            <form method="post" data-pending="The lock is held. Release it on the status page…">
                <input type="hidden" name="run" value="stuck"><button id="send-stuck">Hold the lock for 25 s</button>
            </form>
        </section>
    <?php endif ?>
<?php

endPage();
