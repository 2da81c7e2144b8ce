<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use Psr\Log\AbstractLogger;

/**
 * An in-memory PSR-3 logger.
 */
final class MemoryLogger extends AbstractLogger
{
    /** @var list<string> each with the level, the interpolated message and the JSON context */
    public array $lines = [];

    public function log($level, $message, array $context = []): void
    {
        $texts = array_map(strval(...), array_filter($context, is_scalar(...)));
        $names = array_map(static fn (string $name) => "{{$name}}", array_keys($texts));
        $json = json_encode($context, JSON_UNESCAPED_UNICODE | JSON_PARTIAL_OUTPUT_ON_ERROR);
        $this->lines[] = "$level: " . str_replace($names, $texts, (string) $message) . " $json";
    }

    public function text(): string
    {
        return implode("\n", $this->lines);
    }
}
