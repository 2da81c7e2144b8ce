<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * What one query has found out about the options table that answered it.
 */
final class TableState
{
    /** Null if the option is missing or invalid. */
    public readonly ?CacheRow $row;

    /**
     * @param string $server a token for the database server
     * @param string $table a token that changes when the table is copied, restored or rebuilt
     * @param string|null $text the option's value; null if it is missing
     * @param bool $isRemembered whether $table may be a second old; see CreationTimes
     */
    public function __construct(
        public readonly string $server,
        public readonly string $table,
        public readonly ?string $text,
        public readonly bool $isRemembered = false,
    ) {
        $this->row = CacheRow::parse($text);
    }

    /** Returns the part of the option that setting or clearing the mark leaves alone. */
    public function textAfterMark(): string
    {
        return substr((string) $this->text, CacheRow::TOKEN_BYTES);
    }
}
