#!/usr/bin/env bash
# Runs the PHPUnit suite of each Composer package, with and without the extension. Suites run in
# parallel because they mostly wait for TTLs to expire. Each starts its own daemon; see
# composer/client/tests/Support/TestEnvironment.php.
#
#   tests/compat/packages/run.sh [--quick] [PACKAGE...] [-- PHPUNIT-OPTION...]
#
# With --quick, each package runs in one mode only, and without its long scenarios. If TEST is set, as in
# Class::testName, only that test runs.
#
# If COATCHECK_TEST_AGENT is set, the daemon that a suite shares is an agent of a cluster.
#
# A suite fails if it runs no tests, or if code under composer/ triggers a deprecation. If
# COATCHECK_TEST_RESULTS names a file, one tab-separated line per suite is appended to it: package,
# mode, result, tests run, tests skipped, seconds.
set -euo pipefail
cd "$(dirname "$0")/../../.."

readonly PACKAGES=(client session-handler laravel symfony wordpress)
readonly -A QUICK_MODES=([client]=extension ['session-handler']=stream [laravel]=stream [symfony]=extension [wordpress]=stream)
readonly MAX_PARALLEL=5

root=$PWD
daemon=${COATCHECK_DAEMON:-$root/bin/coatcheck}
extension=${MODULES_DIR:-$root/phpext-shim/modules}/coatcheck.so

die() {
    printf 'tests/compat/packages: %s\n' "$1" >&2
    exit 1
}

[[ -x $daemon ]] || die "$daemon is not built: run make build"
[[ -f $extension ]] || die "$extension is not built: run make ext"
phpunit=$(command -v phpunit) || die 'phpunit is not installed: run tools/dev/install.sh test'

# PHPUnit 9 lets PHP print deprecations; later versions collect them.
report_options=(--display-deprecations)
[[ $(php "$phpunit" --version) != *'PHPUnit 9.'* ]] || report_options=()

work=$(mktemp -d "${TMPDIR:-/tmp}/coatcheck-packages.XXXXXX")
trap 'rm -rf "$work"' EXIT

# Use copies, so that a concurrent build cannot affect the run.
cp "$daemon" "$work/coatcheck"
cp "$extension" "$work/coatcheck.so"

# count TAG LOG prints the number of TAG elements in a JUnit log, or 0 if the log is missing.
count() { cat "$2" 2>/dev/null | grep -c "<$1[ />]" || true; }

# print_failures LOG prints the failed tests of a JUnit log in the format of go test.
print_failures() {
    [[ -s $1 ]] || return 0
    grep -B 1 -E '^ *<(failure|error|warning)[ />]' "$1" |
        sed -nE 's/^ *<testcase name="([A-Za-z0-9_]+)[^"]*".* class="([^"]*\\)?([^"\\]+)".*/--- FAIL: \3::\1/p' || true
}

# has_deprecations LOG succeeds if PHP or PHPUnit attributes a deprecation to the checkout. PHPUnit's
# own --fail-on-deprecation would also fail on those within the frameworks.
has_deprecations() {
    awk -v root="$root/" '
        /^[0-9]+ tests? triggered / { in_list = /deprecation/ }
        ((in_list && /^[0-9]+\) /) || /Deprecated: /) && index($0, " " root) { found = 1 }
        END { exit !found }' "$1"
}

# run_suite PACKAGE MODE [PHPUNIT-OPTION...] expects its output to go to the suite's log.
run_suite() {
    local package=$1 mode=$2 status=0 start=$SECONDS directory=$work/$1-$2
    shift 2
    local -a php=(php -d zend.assertions=1 -d error_reporting=-1 -d display_errors=1)
    local -a options=("${report_options[@]}")
    [[ -z ${TEST:-} ]] || options+=(--filter "/\\b$TEST\\b/")
    if [[ $mode == extension ]]; then
        php+=(-d "extension=$work/coatcheck.so")
        options+=(--exclude-group none) # overrides the exclusion in phpunit.xml.dist
    fi
    COATCHECK_TEST_DAEMON=$work/coatcheck COATCHECK_TEST_EXTENSION=$work/coatcheck.so \
        "${php[@]}" "$phpunit" --configuration "composer/$package/phpunit.xml.dist" \
        --log-junit "$directory/junit.xml" "${options[@]}" "$@" || status=$?
    local skipped ran result=passed
    skipped=$(count skipped "$directory/junit.xml")
    ran=$(($(count testcase "$directory/junit.xml") - skipped))
    print_failures "$directory/junit.xml"
    if ((ran == 0)) && [[ -z ${TEST:-} ]]; then
        printf 'tests/compat/packages: the %s suite ran no tests\n' "$package"
        status=1
    fi
    if has_deprecations "$directory/log"; then
        printf 'tests/compat/packages: the %s suite triggered deprecations\n' "$package"
        status=1
    fi
    ((status == 0)) || result=FAILED
    printf '%s\t%s\t%s\t%d\t%d\t%d\n' "$package" "$mode" "$result" "$ran" "$skipped" $((SECONDS - start)) >"$directory/result"
    return "$status"
}

is_quick=false
if [[ ${1:-} == --quick ]]; then
    is_quick=true
    export COATCHECK_TEST_QUICK=1
    shift
fi
selected=()
while (($# > 0)) && [[ $1 != -- ]]; do
    [[ -d composer/$1 ]] || die "unknown package $1 (available: ${PACKAGES[*]})"
    selected+=("$1")
    shift
done
(($# == 0)) || shift
((${#selected[@]} > 0)) || selected=("${PACKAGES[@]}")

# Output is buffered per suite so that it is not interleaved.
declare -A suites=()
failed=0
# await_suite waits for the next suite to finish and prints its output.
await_suite() {
    local pid suite status=0
    wait -n -p pid || status=$?
    suite=${suites[$pid]}
    unset "suites[$pid]"
    printf -- '--- %s\n' "$suite"
    cat "$work/$suite/log"
    ((status == 0)) || {
        printf 'tests/compat/packages: %s failed\n' "$suite"
        failed=$((failed + 1))
    }
}
for package in "${selected[@]}"; do
    modes=(stream extension)
    ! $is_quick || modes=("${QUICK_MODES[$package]}")
    for mode in "${modes[@]}"; do
        ((${#suites[@]} < MAX_PARALLEL)) || await_suite
        mkdir "$work/$package-$mode"
        (run_suite "$package" "$mode" "$@") >"$work/$package-$mode/log" 2>&1 &
        suites[$!]=$package-$mode
    done
done
while ((${#suites[@]} > 0)); do await_suite; done

cat "$work"/*/result >"$work/results"
[[ -z ${COATCHECK_TEST_RESULTS:-} ]] || cat "$work/results" >>"$COATCHECK_TEST_RESULTS"
((failed == 0)) || die "$failed suites failed"
printf 'tests/compat/packages: %d tests ran\n' "$(awk -F '\t' '{ n += $4 } END { print n }' "$work/results")"
