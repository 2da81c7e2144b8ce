--TEST--
Coatcheck\Lock implements LockInterface and does not coerce a TTL to the $shared flag
--FILE--
<?php
var_dump(new Coatcheck\Lock('job') instanceof Coatcheck\LockInterface);
try {
    new Coatcheck\Lock('job', 30);
} catch (TypeError $e) {
    echo $e->getMessage(), "\n";
}
?>
--EXPECT--
bool(true)
Coatcheck\Lock::__construct(): Argument #2 ($shared) must be of type bool, int given
