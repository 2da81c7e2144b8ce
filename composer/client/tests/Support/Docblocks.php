<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

/**
 * Inspects docblocks without loading classes, some of which need a specific framework version.
 */
final class Docblocks
{
    /** @return array<string, list<string>> public method names, indexed by short class name */
    public static function findMethodsWithoutThrows(string $directory): array
    {
        $methods = [];
        $files = new \RecursiveDirectoryIterator($directory, \FilesystemIterator::SKIP_DOTS);
        foreach (new \RecursiveIteratorIterator($files) as $path => $file) {
            // A method and its docblock are separated from the previous member by a blank line.
            foreach (explode("\n\n", file_get_contents($path)) as $block) {
                if (preg_match('/public (?:static )?function (\w+)/', $block, $match) && !str_contains($block, '@throws')) {
                    $methods[$file->getBasename('.php')][] = $match[1];
                }
            }
        }
        return $methods;
    }
}
