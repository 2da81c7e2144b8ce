#!/usr/bin/env bash
# Builds the extension and runs the suites inside a chroot. Called by tools/ci/matrix/run.sh.
#
#   tools/ci/matrix/guest.sh PROGRAMS SUITE...
#
# PROGRAMS is the path of PHP's programs, with %s in place of their names. A suite is phpt, xdebug,
# frankenphp, openrc or a package under composer/. Exits with status 1 if any suite fails or runs no
# test, and writes two tab-separated files:
#
#   versions    PHP, Laravel, Symfony, WordPress, PHPUnit; `-` if no suite uses it
#   results     for each suite and mode: suite, mode, result, tests run, tests skipped, seconds
set -uo pipefail
cd "$(dirname "$0")/../../.." || exit
trap 'exit 130' INT TERM # PID 1 ignores signals that have no handler

programs=$1
shift
suites=" $* "

# append_row FILE FIELD...
append_row() {
    local file=$1 IFS=$'\t'
    shift
    printf '%s\n' "$*" >>"$file"
}

# select_php puts the environment's PHP first on PATH.
select_php() {
    local name path
    mkdir /tmp/bin
    PATH=/tmp/bin:$PATH
    for name in php php-cgi php-config phpize; do
        path=${programs/\%s/$name}
        [[ -x $path ]] || {
            printf 'test-matrix: %s is missing; delete the chroot to rebuild it\n' "$path" >&2
            exit 1
        }
        ln -s "$path" "/tmp/bin/$name"
    done
    [[ $(php-config --configure-options) != *linux-musl* ]] || export CC=musl-gcc
    # conda-forge builds PHP 8.1 without intl and mbstring. The suites work with the polyfills, but
    # PHPUnit's own launcher insists on mbstring.
    php -r 'exit((int) !extension_loaded("mbstring"));' || install -m 755 /dev/stdin /tmp/bin/phpunit <<'PHP'
<?php
require 'Symfony/Polyfill/Mbstring/autoload.php';
require 'Symfony/Polyfill/Intl/Grapheme/autoload.php';
require 'Symfony/Polyfill/Intl/Normalizer/autoload.php';
const PHPUNIT_COMPOSER_INSTALL = 'PHPUnit/Autoload.php'; // for tests in a separate process
require PHPUNIT_COMPOSER_INSTALL;
PHPUnit\TextUI\Command::main();
PHP
}

# print_version PACKAGE SUITE... prints the package's upstream version if one of the suites runs.
print_version() {
    local package=$1 suite
    shift
    for suite in "$@"; do
        [[ $suites == *" $suite "* ]] || continue
        # shellcheck disable=SC2016 # dpkg-query expands the field, not the shell
        dpkg-query -W -f '${source:Upstream-Version}' "$package" | sed 's/+.*//'
        return
    done
    echo -
}

# parse_test_count KIND LOG prints N from the line "Tests KIND : N (99.0%)" of run-tests.php.
parse_test_count() {
    local count
    count=$(awk -F '[:(]' -v label="Tests $1" 'index($0, label) == 1 { print $2 + 0; exit }' "$2")
    printf '%s' "${count:-0}"
}

# run_phpt SUITE [FILE...]
run_phpt() {
    local start=$SECONDS log=/tmp/phpt.log result=passed ran
    printf -- '--- %s\n' "$1"
    phpext-shim/test.sh "${@:2}" 2>&1 | tee "$log" || result=FAILED
    ran=$(($(parse_test_count passed "$log") + $(parse_test_count failed "$log")))
    ((ran > 0)) || result=FAILED
    append_row results "$1" extension "$result" "$ran" "$(parse_test_count skipped "$log")" $((SECONDS - start))
    [[ $result == passed ]]
}

# run_frankenphp runs the programs that run.sh has built.
run_frankenphp() {
    local start=$SECONDS log=/tmp/frankenphp.log result=passed ran
    printf -- '--- frankenphp\n'
    PATH=$PWD/bin:$PATH COATCHECK_TEST_DAEMON=$PWD/bin/coatcheck \
        bin/apps.test -test.v -test.run FrankenPHP >"$log" 2>&1 || result=FAILED
    ran=$(grep -cE -- '--- (PASS|FAIL)' "$log")
    ((ran > 0)) || result=FAILED
    [[ $result == passed ]] || grep -vE -- '--- PASS|^=== (RUN|PAUSE|CONT)' "$log"
    append_row results frankenphp both "$result" "$ran" "$(grep -c -- '--- SKIP' "$log")" $((SECONDS - start))
    [[ $result == passed ]]
}

run_openrc() {
    local start=$SECONDS result=passed
    printf -- '--- openrc\n'
    tools/ci/matrix/openrc.sh || result=FAILED
    append_row results openrc - "$result" 1 0 $((SECONDS - start))
    [[ $result == passed ]]
}

package_suites=${suites/ phpt / }
package_suites=${package_suites/ openrc / }
package_suites=${package_suites/ xdebug / }
read -ra packages <<<"${package_suites/ frankenphp / }"
select_php
append_row versions "$(php -r 'echo PHP_VERSION;')" "$(print_version php-laravel-framework laravel frankenphp)" \
    "$(print_version php-symfony-cache symfony frankenphp)" "$(print_version wordpress wordpress)" \
    "$(print_version phpunit "${packages[@]}")"

phpext-shim/build.sh --enable-coatcheck-werror || {
    append_row results build extension FAILED 0 0 "$SECONDS"
    exit 1
}

failed=0
[[ $suites != *' phpt '* ]] || run_phpt phpt || failed=1
# Xdebug walks the stack, onto which a migration pushes a frame of its own.
[[ $suites != *' xdebug '* ]] || COATCHECK_TEST_XDEBUG=1 run_phpt xdebug phpext-shim/tests/migration_*.phpt || failed=1
((${#packages[@]} == 0)) || COATCHECK_TEST_RESULTS=$PWD/results tests/compat/packages/run.sh "${packages[@]}" || failed=1
[[ $suites != *' frankenphp '* ]] || run_frankenphp || failed=1
[[ $suites != *' openrc '* ]] || run_openrc || failed=1
exit "$failed"
