--TEST--
The stubs, the compiled extension and docs/reference/php-functions.md declare the same API
--FILE--
<?php
$stubs = array_map(file_get_contents(...), glob(getenv('COATCHECK_SOURCE') . '/phpext-shim/*.stub.php'));
$source = implode("\n", $stubs);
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

$manual = str_replace('\\|', '|', file_get_contents(getenv('COATCHECK_SOURCE') . '/docs/reference/php-functions.md'));
preg_match_all('/^ *function ((\w+)\(.*\): .*) \{\}$/m', $source, $written, PREG_SET_ORDER);
foreach ($written as [, $line, $name]) {
    $documented = str_starts_with($name, 'ephpm_') ? "`$name`" : "| `$line` |";
    echo str_contains($manual, $documented) ? '' : "docs/reference/php-functions.md lacks $documented\n";
}
preg_match_all('/\b(?:coatcheck|ephpm)_\w+/', $manual, $named);
foreach (array_diff($named[0], $exported) as $unknown) {
    echo function_exists($unknown) ? '' : "docs/reference/php-functions.md mentions undefined function $unknown\n";
}
echo count($written) - count($declared), ' undocumented, ', count($declared), ' functions, ', count((new ReflectionExtension('coatcheck'))->getClasses()), " classes\n";
?>
--EXPECT--

0 undocumented, 23 functions, 10 classes
