--TEST--
The stubs and the compiled extension declare the same API
--FILE--
<?php
$stubs = array_map(file_get_contents(...), glob(getenv('COATCHECK_SOURCE') . '/phpext-shim/*.stub.php'));
foreach ($stubs as $stub) {
    eval('?>' . preg_replace(['/function (\w+_)/', '/namespace Coatcheck/'], ['function stub_$1', 'namespace StubOfCoatcheck'], $stub));
}

function signature(ReflectionFunction $function): string
{
    $text = strstr((string) $function, '- Parameters') ?: strstr((string) $function, '- Return');
    return strtr(preg_replace(['/\s+/', '/ <(optional|required)>/'], [' ', ''], $text), ['NULL' => 'null', "''" => '""']);
}
$declared = array_filter(get_defined_functions()['user'], fn ($name) => str_starts_with($name, 'stub_'));
foreach ($declared as $name) {
    $actual = signature(new ReflectionFunction(substr($name, 5)));
    $expected = signature(new ReflectionFunction($name));
    if ($actual !== $expected) {
        echo "$name\n  extension $actual\n  stub      $expected\n";
    }
}
$exported = array_keys((new ReflectionExtension('coatcheck'))->getFunctions());
echo implode(' ', array_diff($exported, array_map(fn ($name) => substr($name, 5), $declared))), "\n";

foreach ((new ReflectionExtension('coatcheck'))->getClasses() as $class) {
    $stub = new ReflectionClass(str_replace('Coatcheck\\', 'StubOfCoatcheck\\', $class->getName()));
    $parent = fn (ReflectionClass $c) => ($c->getParentClass() ?: null)?->getShortName();
    $describe = fn (ReflectionProperty $p) => "{$p->getType()} {$p->getName()} = " . json_encode($p->getDefaultValue());
    $properties = fn (ReflectionClass $c) => array_map($describe, $c->getProperties(ReflectionProperty::IS_PUBLIC | ReflectionProperty::IS_PROTECTED));
    echo array_count_values($properties($class)) == array_count_values($properties($stub)) ? '' : "{$class->getName()} has different properties\n";
    echo $parent($class) === $parent($stub) ? '' : "{$class->getName()} has a different parent\n";
}

echo count($declared), ' functions, ', count((new ReflectionExtension('coatcheck'))->getClasses()), " classes\n";
?>
--EXPECT--

47 functions, 10 classes
