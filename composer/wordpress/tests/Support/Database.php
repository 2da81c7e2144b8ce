<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests\Support;

// phpcs:disable PSR1.Methods.CamelCapsMethodName -- must match wpdb

/**
 * A wpdb for the queries of MissedWrites, with one file per row. tests/compat/apps runs them on MariaDB.
 */
final class Database
{
    public string $base_prefix = 'wp_';
    public int $insert_id = 0;
    public mixed $result = null;
    public ?array $col_info = null;

    /** @var list<object> */
    public array $last_result = [];
    public bool $isDown = false;

    /** Runs before every query, like a "query" filter. */
    public ?\Closure $filter = null;

    public function __construct(private readonly string $directory)
    {
    }

    public function suppress_errors(bool $suppress = true): bool
    {
        return false;
    }

    /** @return list<string> */
    public function prepare(string $sql, string ...$arguments): array
    {
        return [strtok($sql, ' '), ...$arguments];
    }

    /** @param list<string> $query */
    public function query(array $query): bool
    {
        $this->filter?->__invoke();
        if ($this->isDown) {
            return false;
        }
        [$verb, $first, $second] = $query + [2 => null];
        $this->insert_id++;
        $this->last_result = [];
        if ($verb !== 'SELECT') {
            [$name, $value] = $verb === 'INSERT' ? [$first, $second] : [$second, $first];
            return file_put_contents("$this->directory/$name", $value) !== false;
        }
        foreach (array_slice($query, 1) as $name) {
            if (is_file("$this->directory/$name")) {
                $this->last_result[] = (object) ['option_name' => $name, 'option_value' => file_get_contents("$this->directory/$name")];
            }
        }
        return true;
    }

    /** @return list<string> */
    public function listRows(): array
    {
        return array_map('basename', glob("$this->directory/coatcheck_*"));
    }
}
