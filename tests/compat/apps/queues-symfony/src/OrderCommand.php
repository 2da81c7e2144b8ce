<?php

declare(strict_types=1);

namespace App;

use Symfony\Component\Console\Command\Command;
use Symfony\Component\Console\Input\InputInterface;
use Symfony\Component\Console\Output\OutputInterface;
use Symfony\Component\Messenger\MessageBusInterface;

/**
 * Dispatches an order, and ships it in a worker.
 */
final class OrderCommand extends Command
{
    public function __construct(private readonly MessageBusInterface $bus)
    {
        parent::__construct('shop:order');
        $this->addArgument('order');
    }

    public function ship(\stdClass $message): void
    {
        file_put_contents(dirname(__DIR__) . '/var/shipped', "$message->order\n", FILE_APPEND);
    }

    protected function execute(InputInterface $input, OutputInterface $output): int
    {
        $this->bus->dispatch((object) ['order' => $input->getArgument('order')]);
        return self::SUCCESS;
    }
}
