<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Cli;

use Coatcheck\WordPress\Installation;

/**
 * Manages the coatcheck object cache.
 */
final class CoatcheckCommand
{
    public function __construct(private readonly Installation $installation)
    {
    }

    /**
     * Shows the status of the drop-in and the daemon.
     *
     * ## EXAMPLES
     *
     *     wp coatcheck status
     */
    public function status(): void
    {
        foreach ($this->installation->status() as $label => $value) {
            \WP_CLI::line(str_pad("$label:", 10) . $value);
        }
        \WP_CLI::line(str_pad('Test:', 10) . $this->installation->run('test')[1]);
    }

    /**
     * Flushes the object cache of the current site.
     *
     * ## OPTIONS
     *
     * [--network]
     * : Flush every site in the network.
     *
     * ## EXAMPLES
     *
     *     wp coatcheck flush --url=shop.example.com
     *
     * @param list<string> $arguments
     * @param array<string, mixed> $options
     */
    public function flush(array $arguments = [], array $options = []): void
    {
        $this->run(isset($options['network']) ? 'flush-network' : 'flush');
    }

    /**
     * Flushes every site and installs the drop-in.
     */
    public function enable(): void
    {
        $this->run('enable');
    }

    /**
     * Removes the drop-in, reverting to the non-persistent core cache.
     */
    public function disable(): void
    {
        $this->run('disable');
    }

    private function run(string $action): void
    {
        [$succeeded, $message] = $this->installation->run($action);
        if ($succeeded) {
            \WP_CLI::success($message);
        } else {
            \WP_CLI::error($message);
        }
    }
}
