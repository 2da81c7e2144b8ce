<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Admin;

use Coatcheck\ExceptionInterface;
use Coatcheck\WordPress\Installation;

/**
 * Tells Site Health when requests run without the persistent cache, or keep flushing it. Core sees only the drop-in.
 */
final class SiteHealth
{
    /**
     * @param array<string, array<string, mixed>> $tests
     * @return array<string, array<string, mixed>>
     */
    public static function addTest(array $tests): array
    {
        if (Installation::cache() !== null) {
            $tests['direct']['coatcheck'] = ['label' => 'coatcheck', 'test' => self::runTest(...)];
        }
        return $tests;
    }

    /** @return array<string, mixed> */
    private static function runTest(): array
    {
        $error = Installation::cache()?->info()['error'];
        try {
            $warning = $error === null ? Installation::fromEnvironment()->findWarning() : null;
        } catch (ExceptionInterface | \RuntimeException $e) {
            $warning = null;
            $error = $e->getMessage();
        }
        [$status, $label] = match (true) {
            $error !== null => ['critical', 'The coatcheck object cache is not in use'],
            $warning !== null => ['recommended', 'Another host or command flushes the coatcheck object cache'],
            default => ['good', 'The coatcheck object cache is in use'],
        };
        return [
            'test' => 'coatcheck',
            'status' => $status,
            'label' => $label,
            'description' => '<p>' . esc_html($error ?? $warning ?? 'Cached values persist between requests.') . '</p>',
            'badge' => ['label' => 'Performance', 'color' => 'blue'],
            'actions' => '',
        ];
    }
}
