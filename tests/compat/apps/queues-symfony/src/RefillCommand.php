<?php

declare(strict_types=1);

namespace App;

use Psr\Cache\CacheItemPoolInterface;
use Symfony\Component\Console\Command\Command;
use Symfony\Component\Console\Input\InputInterface;
use Symfony\Component\Console\Output\OutputInterface;

/**
 * Prints what a session store and the cache have, and then fills them.
 */
final class RefillCommand extends Command
{
    /** @param array<string, \SessionHandlerInterface> $handlers */
    public function __construct(private readonly CacheItemPoolInterface $cache, private readonly array $handlers)
    {
        parent::__construct('shop:refill');
        $this->addArgument('store');
    }

    protected function execute(InputInterface $input, OutputInterface $output): int
    {
        $id = str_repeat('id', 16);
        $handler = $this->handlers[$input->getArgument('store')];
        $handler->open('', 'shop');
        $output->write($handler->read($id));
        $handler->write($id, 'session');
        $handler->close();

        $item = $this->cache->getItem('price');
        if ($item->isHit()) {
            $output->write(' cache');
        }
        $this->cache->save($item->set(1));
        return self::SUCCESS;
    }
}
