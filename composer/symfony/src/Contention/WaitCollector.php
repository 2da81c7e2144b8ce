<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Contention;

use Coatcheck\Client\LockWait;
use Coatcheck\Client\RequestContext;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Component\HttpKernel\DataCollector\DataCollector;

/**
 * Shows in the profiler how long a request has waited for locks, and for which routes.
 */
final class WaitCollector extends DataCollector
{
    public function collect(Request $request, Response $response, ?\Throwable $exception = null): void
    {
        // The profiler collects after each sub-request too, and the main request comes last.
        /** @psalm-suppress InvalidOperand the parent class allows other types, but this one stores only a list */
        $this->data = [...$this->data, ...RequestContext::takeWaits()];
    }

    /** @return list<LockWait> */
    public function getWaits(): array
    {
        return $this->data;
    }

    public function getTotalSeconds(): float
    {
        return array_sum(array_column($this->data, 'seconds'));
    }

    public function getName(): string
    {
        return 'coatcheck';
    }

    public function reset(): void
    {
        $this->data = [];
    }
}
