<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Command;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\LockTable;
use Symfony\Component\Console\Command\Command;
use Symfony\Component\Console\Input\InputInterface;
use Symfony\Component\Console\Output\OutputInterface;
use Symfony\Component\Console\Style\SymfonyStyle;

/**
 * Lists held locks and their holders.
 */
final class LocksCommand extends Command
{
    public function __construct(private readonly ClientInterface $client)
    {
        parent::__construct('coatcheck:locks');
        $this->setDescription('List held locks, including session locks');
    }

    protected function execute(InputInterface $input, OutputInterface $output): int
    {
        (new SymfonyStyle($input, $output))->table(LockTable::HEADERS, LockTable::rows($this->client->heldLocks()));
        return 0;
    }
}
