<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The daemon is starting or shutting down, or the cluster has no quorum.
 */
class UnavailableException extends Exception
{
}
