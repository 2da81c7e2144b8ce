<?php

/*
 * Generates concurrent writes, has them merged over standard input and output, and checks that:
 *
 * - the undeclared part of the result equals that of one write;
 * - every discarded change is reported;
 * - no conflict is reported unless both writes changed the undeclared part, or the same integer key;
 * - two appends to a declared array conflict.
 */

declare(strict_types=1);

const ROUNDS = 1500;

enum Size
{
    case Small;
}

define('FORMAT', $argv[1]);
mt_srand(1);
session_start();

function pick(array $choices): mixed
{
    return $choices[mt_rand(0, count($choices) - 1)];
}

function randomValue(): mixed
{
    $shared = mt_rand(0, 9);
    if (FORMAT !== 'json' && mt_rand(0, 9) === 0) {
        return pick([INF, Size::Small, new ArrayObject([$shared]), [&$shared, &$shared]]);
    }
    return pick([null, true, $shared, $shared + 0.5, 'ü|";}', [], [$shared, 1], ['k' => $shared]]);
}

function mutate(array $session): array
{
    for ($changes = mt_rand(1, 2); $changes > 0; $changes--) {
        $key = pick(['user', 'état', 'seen', 'uploads', 'uploads']);
        $file = pick(['a', 'b.png', 7]);
        $removes = mt_rand(0, 3) === 0;
        if ($removes && ($key !== 'uploads' || mt_rand(0, 1))) {
            unset($session[$key]);
        } elseif ($removes) {
            unset($session[$key][$file]);
        } elseif ($key === 'uploads') {
            $session[$key][$file] = randomValue();
        } else {
            $session[$key] = randomValue();
        }
    }
    return $session;
}

function encode(array $session): string
{
    $_SESSION = $session;
    return match (FORMAT) {
        'php' => (string) session_encode(),
        'php_serialize' => serialize($session),
        'json' => json_encode($session),
    };
}

function decode(string $data): array
{
    $_SESSION = [];
    return match (FORMAT) {
        'php' => session_decode($data) ? $_SESSION : null,
        'php_serialize' => unserialize($data),
        'json' => json_decode($data, true),
    };
}

function verify(bool $holds, string $violation, array $versions): void
{
    if (!$holds) {
        fwrite(STDERR, "$violation\n" . implode("\n", $versions) . "\n");
        exit(1);
    }
}

/** Returns one part of each version, in a form that can be compared. */
function project(array $versions, callable $part): array
{
    return array_map(static fn (string $data) => serialize($part(decode($data))), $versions);
}

/** @param list<string> $versions base, stored, incoming and merged */
function verifyMerge(array $versions, bool $conflict, array $overwritten): void
{
    $isOneUnit = preg_match('/[rR]:\d+;/', implode($versions)) === 1;
    $selectInteger = static fn (array $s) => array_intersect_key($s['uploads'] ?? [], [7 => 0]);
    [$base, $stored, $incoming] = project($versions, $selectInteger);
    $isContested = $stored !== $base && $incoming !== $base;
    $selectUnit = static fn (array $s) => [
        array_diff_key($s, ['seen' => 0, 'uploads' => 0]),
        $isContested ? $selectInteger($s) : [],
    ];
    [$base, $stored, $incoming, $merged] = $isOneUnit ? $versions : project($versions, $selectUnit);
    verify($merged === ($incoming === $base ? $stored : $incoming), 'the unit is mixed or stale', $versions);
    verify($conflict === ($stored !== $base && $incoming !== $base), 'the conflict flag is wrong', $versions);
    if ($isOneUnit || $isContested) {
        return;
    }
    foreach (['seen' => 'seen', 'a' => 'uploads.*', 'b.png' => 'uploads.*', 7 => 'uploads.*'] as $key => $path) {
        [$base, $stored, $incoming, $merged] = project(
            $versions,
            static fn (array $s) => array_intersect_key($key === 'seen' ? $s : $s['uploads'] ?? [], [$key => 0]),
        );
        verify($merged === ($incoming === $base ? $stored : $incoming), "$key is wrong", $versions);
        $isDiscarded = $stored !== $base && $stored !== $merged;
        verify(!$isDiscarded || in_array($path, $overwritten, true), "$key was discarded silently", $versions);
    }
}

function merge(string $base, string $stored, string $incoming): array
{
    $inputs = array_map('base64_encode', ['Base' => $base, 'Stored' => $stored, 'Incoming' => $incoming]);
    echo json_encode($inputs + ['Format' => FORMAT, 'Keys' => 'seen, uploads.*']), "\n";
    return json_decode(fgets(STDIN), true);
}

foreach ([[], ['a'], [1 => 'a'], [0 => 'a', 2 => 'b'], [1 => 'a', 0 => 'b'], ['k' => 'a'], [-5 => 'a']] as $uploads) {
    $base = $stored = $incoming = ['uploads' => $uploads];
    $stored['uploads'][] = 'first';
    $incoming['uploads'][] = 'second';
    $versions = array_map('encode', [$base, $stored, $incoming]);
    verify(merge(...$versions)['Conflict'], 'an append was lost without a conflict', $versions);
}

$outcomes = ['conflict' => 0, 'overwritten' => 0, 'combined' => 0];
for ($round = 0; $round < ROUNDS; $round++) {
    $base = encode($round % 10 ? mutate(mutate([])) : []);
    $stored = encode(mutate(decode($base)));
    for ($request = 0; $request < 2; $request++) {
        $incoming = encode(mutate(decode($base)));
        $result = merge($base, $stored, $incoming);
        $merged = base64_decode($result['Data'] ?? '');
        verifyMerge([$base, $stored, $incoming, $merged], $result['Conflict'], $result['Overwritten'] ?? []);
        $outcomes['conflict'] += (int) $result['Conflict'];
        $outcomes['overwritten'] += (int) isset($result['Overwritten']);
        $outcomes['combined'] += (int) ($merged !== $stored && $merged !== $incoming);
        $stored = $result['Conflict'] ? $stored : $merged;
    }
}
verify(min($outcomes) > ROUNDS / 10, 'an outcome is too rare: ' . json_encode($outcomes), []);
