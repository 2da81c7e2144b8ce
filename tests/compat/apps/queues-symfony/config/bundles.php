<?php

declare(strict_types=1);

return [
    Symfony\Bundle\FrameworkBundle\FrameworkBundle::class => ['all' => true],
    Coatcheck\Symfony\CoatcheckBundle::class => ['all' => true],
];
