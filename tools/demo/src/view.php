<?php

/** HTML fragments of the demo page. */

declare(strict_types=1);

namespace Coatcheck\Demo;

function escapeHtml(string $plain): string
{
    return htmlspecialchars($plain, ENT_QUOTES | ENT_SUBSTITUTE, 'UTF-8');
}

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
        <form method="post" action="/fanout.php"><input type="hidden" name="locking" value="%1$s">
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
        renderChart($result['responses'], $totalMs)
    );
}

/**
 * Renders a timeline with one bar per request, split into waiting and running time.
 *
 * @param list<array{status: int, duration_ms: float, body: array<string, mixed>}> $responses
 */
function renderChart(array $responses, float $totalMs): string
{
    $rowHeight = 8;
    $width = 400;
    $scale = $width / max($totalMs, 1.0);
    $bars = '';
    foreach ($responses as $i => $response) {
        $workMs = $response['body']['work_ms'] ?? 0;
        $waitMs = max($response['duration_ms'] - $workMs, 0.0);
        $bars .= renderBar('wait', 0.0, $i * $rowHeight, $waitMs * $scale)
            . renderBar('work', $waitMs * $scale, $i * $rowHeight, $workMs * $scale);
    }

    return sprintf(
        '<figure><svg viewBox="0 0 %1$d %2$d" role="img" aria-label="Timeline of %3$d requests over %4$d ms">%5$s</svg>
        <p class="axis"><span>0 ms</span><span>%4$d ms</span></p>
        <figcaption><span class="key wait"></span> waiting
        <span class="key work"></span> running</figcaption></figure>',
        $width,
        count($responses) * $rowHeight,
        count($responses),
        (int) round($totalMs),
        $bars
    );
}

function renderBar(string $class, float $x, int $y, float $width): string
{
    return sprintf('<rect class="%s" x="%.1F" y="%d" width="%.1F" height="5" rx="1.5"/>', $class, $x, $y, $width);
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
