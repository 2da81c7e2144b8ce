<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Command;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Migration\Stage;
use Symfony\Component\Console\Command\Command;
use Symfony\Component\Console\Input\InputInterface;
use Symfony\Component\Console\Output\OutputInterface;
use Symfony\Component\Console\Style\SymfonyStyle;

/**
 * Shows the daemon's status.
 */
final class StatusCommand extends Command
{
    public function __construct(private readonly ClientInterface $client, private readonly mixed $migrationStage = null)
    {
        parent::__construct('coatcheck:status');
        $this->setDescription('Show the status of the coatcheck daemon');
    }

    protected function execute(InputInterface $input, OutputInterface $output): int
    {
        $rows = ['socket' => $this->client->getTransport()->socket()] + $this->client->status();
        $rows['migration_stage'] = Stage::parseOptional($this->migrationStage)?->value ?? 'none';
        (new SymfonyStyle($input, $output))->table(['Name', 'Value'], array_map(
            static fn ($name, $value) => [$name, is_scalar($value) ? $value : json_encode($value)],
            array_keys($rows),
            $rows,
        ));
        return 0;
    }
}
