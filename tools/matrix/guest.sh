#!/usr/bin/env bash
# Builds the extension and runs the suites inside a chroot. Called by tools/matrix/run.sh.
#
#   tools/matrix/guest.sh RESULTS SUITE...      a suite is a package under composer/, or phpt
#
# Appends one tab-separated line per suite and mode to RESULTS: suite, mode, result, tests run,
# tests skipped, seconds. Exits with status 1 if any suite fails.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
trap 'exit 130' INT TERM # PID 1 ignores signals that have no handler

results=$1
shift
failed=0

# record_result SUITE MODE RESULT TESTS SKIPPED SECONDS
record_result() {
    local IFS=$'\t'
    printf '%s\n' "$*" >>"$results"
}

# parse_test_count KIND LOG prints N from the line "Tests KIND : N (99.0%)" of run-tests.php.
parse_test_count() {
    local count
    count=$(awk -F '[:(]' -v label="Tests $1" 'index($0, label) == 1 { print $2 + 0; exit }' "$2")
    printf '%s' "${count:-0}"
}

run_phpt() {
    local start=$SECONDS log result=passed
    log=$(mktemp)
    printf -- '--- phpt\n'
    JOBS=$(nproc) phpext-shim/test.sh 2>&1 | tee "$log" || result=FAILED
    local passed
    passed=$(parse_test_count passed "$log")
    ((passed > 0)) || result=FAILED
    record_result phpt extension "$result" "$passed" "$(parse_test_count skipped "$log")" $((SECONDS - start))
    [[ $result == passed ]] || failed=1
}

start=$SECONDS
phpext-shim/build.sh --enable-coatcheck-werror || {
    record_result build extension FAILED 0 0 $((SECONDS - start))
    exit 1
}

packages=() phpt=''
for suite in "$@"; do
    if [[ $suite == phpt ]]; then
        phpt=yes
    elif [[ -d composer/$suite ]]; then
        packages+=("$suite")
    fi
done
((${#packages[@]} == 0)) || COATCHECK_TEST_RESULTS=$results tests/packages/run.sh "${packages[@]}" || failed=1
[[ -z $phpt ]] || run_phpt
exit "$failed"
