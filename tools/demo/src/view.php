<?php

/** HTML fragments of the demo page. */

declare(strict_types=1);

namespace Coatcheck\Demo;

function renderStat(string $name, string $value, string $note): string
{
    return sprintf(
        '<div><dt>%s</dt><dd>%s <small>%s</small></dd></div>',
        escapeHtml($name),
        escapeHtml($value),
        escapeHtml($note)
    );
}

/**
 * Renders a scenario's button and its latest result.
 *
 * @param key-of<SCENARIOS> $locking
 * @param array<string, mixed>|null $result stored by fanout.php, or null before the first run
 */
function renderCard(string $locking, string $title, ?array $result): string
{
    return sprintf(
        '<article class="card" id="%1$s"><h3>%2$s</h3><p><code>coatcheck.<wbr>session_locking=%3$s</code></p>%4$s
        <form method="post" action="/fanout.php" data-pending="Sending 20 requests…"><input type="hidden" name="locking" value="%1$s">
        <button>Send 20 requests</button></form></article>',
        $locking,
        escapeHtml($title),
        $locking,
        $result === null ? '<p class="verdict idle">not run yet</p>' : renderResult($result)
    );
}

/** @param array<string, mixed> $result */
function renderResult(array $result): string
{
    $allSaved = $result['saved'] === $result['sent'];
    $totalMs = max(array_column($result['responses'], 'duration_ms'));

    return sprintf(
        '<p class="verdict %s"><strong>%d of %d saved</strong> %d lost, in %d ms, %d requests succeeded</p>%s',
        $allSaved ? 'good' : 'bad',
        $result['saved'],
        $result['sent'],
        $result['sent'] - $result['saved'],
        (int) round($totalMs),
        $result['ok'],
        renderChart($result['responses'])
    );
}

/**
 * Says how the hold of report.php?stuck=1 has ended.
 *
 * @param list<array{path: string, status: int, duration_ms: float, body: array<string, mixed>}> $responses
 */
function renderStuckOutcome(array $responses): string
{
    $seconds = max(0.0, ...array_column($responses, 'duration_ms')) / 1000.0;
    [$style, $verdict] = match (true) {
        array_unique(array_column($responses, 'status')) !== [200] => ['bad', 'Some requests failed'],
        $seconds < 25.0 => ['good', 'You released the lock'],
        default => ['bad', 'Nobody released the lock'],
    };

    return sprintf('<p class="verdict %s" role="status"><strong>%s</strong> The other requests waited for %.1F s.</p>', $style, $verdict, $seconds);
}

/**
 * Renders a timeline with one bar per request, split into waiting and running time.
 *
 * @param non-empty-list<array{path: string, status: int, duration_ms: float, body: array<string, mixed>}> $responses
 */
function renderChart(array $responses, bool $isLabeled = false): string
{
    $totalMs = max(1.0, ...array_column($responses, 'duration_ms'));
    $rows = '';
    foreach ($responses as $response) {
        $workMs = min($response['body']['work_ms'] ?? 0, $response['duration_ms']);
        $waitMs = $response['duration_ms'] - $workMs;
        if ($isLabeled) {
            $outcome = $response['status'] === 200 ? sprintf('finished after %d ms', $response['duration_ms']) : 'failed';
            $rows .= sprintf('<p class="route"><code>%s</code> %s</p>', escapeHtml(explode('?', $response['path'])[0]), $outcome);
        }
        $rows .= sprintf(
            '<svg aria-hidden="true"><rect class="wait" width="%1$.2F%%" height="100%%"/>'
                . '<rect class="work" x="%1$.2F%%" width="%2$.2F%%" height="100%%"/></svg>',
            100 * $waitMs / $totalMs,
            100 * $workMs / $totalMs,
        );
    }

    return sprintf(
        '<figure aria-label="Timeline of %1$d requests over %2$d ms">%3$s
        <p class="axis"><span>0 ms</span><span>%2$d ms</span></p>
        <figcaption><span class="key wait"></span> waiting
        <span class="key work"></span> running</figcaption></figure>',
        count($responses),
        (int) round($totalMs),
        $rows
    );
}

/** @param array<string, mixed> $route an entry of the contention report */
function renderBlockingRoute(array $route): string
{
    $waiters = array_map(static fn (array $waiter): string => basename($waiter['route']), $route['waiters']);
    $suggestion = $route['suggestion'] ?? null;

    return sprintf(
        '<article class="card"><h3>%s</h3><p class="verdict bad"><strong>%d ms</strong> of waiting caused for %s</p>
        <p>It held the lock for %d ms on average, and left the session unchanged %d of %d times.</p>%s</article>',
        escapeHtml(basename($route['route'])),
        $route['waited_ms'],
        escapeHtml(implode(', ', $waiters)),
        ceil($route['held_ms'] / max(1, $route['holds'])),
        $route['unchanged'],
        $route['holds'],
        $suggestion === null ? '' : sprintf('<p>%s: <code>%s</code></p>', escapeHtml($suggestion['action']), escapeHtml($suggestion['code']))
    );
}
