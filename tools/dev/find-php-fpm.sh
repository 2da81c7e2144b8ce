#!/bin/sh
# Prints the path of the php-fpm that can load the extension: the one with the version of php-config.
# Debian names it php-fpm8.4, Alpine php-fpm84, and other systems php-fpm.
set -eu

php_config=${PHP_CONFIG:-php-config}
version=$("$php_config" --version | cut -d . -f 1,2)
PATH=$("$php_config" --prefix)/sbin:$PATH
for name in "php-fpm$version" "php-fpm$(echo "$version" | tr -d .)" php-fpm; do
    command -v "$name" && exit
done
echo "found no php-fpm for PHP $version ($(command -v "$php_config")); install it from the same source as that PHP" >&2
exit 1
