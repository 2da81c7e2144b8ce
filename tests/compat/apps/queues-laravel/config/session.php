<?php

declare(strict_types=1);

return ['driver' => 'coatcheck', 'lifetime' => 120, 'cookie' => 'shop_session'];
