<?php

// Assertion shared by the client scripts. A mismatch exits with status 1.

declare(strict_types=1);

function assert_same(string $what, mixed $want, mixed $got): void
{
    if ($want !== $got) {
        fwrite(STDERR, sprintf("%s: got %s, want %s\n", $what, var_export($got, true), var_export($want, true)));
        exit(1);
    }
}
