#!/usr/bin/env bash
# Runs the named test suites, by default those of `make test`. No further suite starts after a
# failure. Long suites run only when named, or with --long.
#
# Suites and tests whose prerequisites are missing, such as root, are skipped and listed at the end.
# If CI is set, they fail instead.
#
#   tools/ci/test.sh [SUITE...]        tools/ci/test.sh --list        tools/ci/test.sh --long
set -euo pipefail
cd "$(dirname "$0")/../.."

# The same flags as in `make build`, so that all suites share its compiled packages.
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -trimpath -buildvcs=false"
PATH=$PWD/bin/toolchain:$PATH # see the Makefile

# Phases run one after another. Within a phase, the slowest suite comes first so that the others run
# in parallel with it. The first two phases starve whatever else runs, so they are shared only with
# suites that have no timeouts.
readonly PHASES=('cluster static' 'end-to-end simulation' 'units packages memory extension portable')
read -ra SUITES <<<"${PHASES[*]}"
readonly LONG_SUITES=(fuzz all-memory)

# Tests that transfer memory ownership between PHP, the extension and the persistent connection, or
# that abort a request.
readonly VALGRIND_TESTS=(
    call_invalid_arguments client_retry_idempotent session_daemon_killed
    session_binary_data shutdown_writes_session
    shutdown_end_request fork_session_ownership
    kv_functions kv_errors near_cache_reads client_malformed_responses
    pipeline client_fuzz_responses session_regenerate_id
    session_save_path session_too_large
    session_reset session_start_after_exception
    session_upload_progress session_write_other_id
)

describe_suite() {
    case $1 in
        static) echo 'static checks: gofmt, golangci-lint, actionlint, shellcheck, clang-format, cppcheck, phpcs' ;;
        simulation) echo 'the store and the simulated cluster' ;;
        units) echo 'the other Go packages, with the race detector' ;;
        extension) echo 'the PHP extension: .phpt, and its near cache reader under AddressSanitizer' ;;
        memory) echo 'the PHP extension under valgrind: memory ownership tests' ;;
        end-to-end) echo 'end to end: daemon, extension and php-fpm' ;;
        cluster) echo 'real clusters under faults' ;;
        packages) echo 'the Composer packages: PHPUnit against a live daemon, with and without the extension' ;;
        portable) echo 'the fallbacks for macOS: a subset of make test-portable' ;;
        fuzz) echo 'all fuzz targets, with generated inputs' ;;
        all-memory) echo 'the PHP extension under valgrind: every test' ;;
    esac
}

# Exit status of a suite that cannot run on this machine.
readonly SKIPPED=77

# require PREREQUISITE... skips the suite unless all the commands and files exist.
require() {
    local prerequisite
    for prerequisite in "$@"; do
        command -v "$prerequisite" >/dev/null || [[ -e $prerequisite ]] && continue
        printf '%s is not installed: run tools/dev/install.sh test lint\n' "$prerequisite" | tee -a "$COATCHECK_TEST_SKIPS"
        [[ -z ${CI:-} ]] || exit 1
        exit "$SKIPPED"
    done
}

run_static() {
    require bin/golangci-lint shellcheck clang-format cppcheck
    tools/ci/static.sh
}

# These packages are tested without -race because they are single-threaded.
run_simulation() { GOGC=400 go test -timeout 20m ./sidecar/internal/store ./sidecar/internal/cluster/replica; }

# Setting GOGC disables the daemon's heap ballast, which takes 0.3 s to allocate under the race
# detector.
run_units() {
    local -a packages
    mapfile -t packages < <(go list ./sidecar/... ./tools/... | grep -Ev '/(store|replica)$')
    GOGC=100 CGO_ENABLED=1 go test -race -timeout 20m "${packages[@]}"
}
run_extension() {
    phpext-shim/test-region.sh
    JOBS=$(nproc) phpext-shim/test.sh
}
run_valgrind() {
    require valgrind
    JOBS=$(nproc) phpext-shim/test.sh --valgrind "$@"
}
run_memory() { run_valgrind "${VALGRIND_TESTS[@]/%/.phpt}"; }
run_cluster() { go test -count=1 -timeout 30m ./tests/cluster; }
run_end-to-end() {
    local -a packages
    mapfile -t packages < <(go list ./tests/... | grep -v '/cluster$')
    go test -count=1 -timeout 30m -p 3 "${packages[@]}"
}
run_packages() {
    require phpunit /usr/share/php/Illuminate /usr/share/php/Symfony/Bundle/{Framework,Security}Bundle
    tests/compat/packages/run.sh
}
run_portable() { tools/ci/portable.sh quick; }
run_fuzz() { tools/ci/fuzz.sh; }
run_all-memory() { run_valgrind; }

case ${1:-} in
    --list)
        for suite in "${SUITES[@]}" "${LONG_SUITES[@]}"; do printf '%-12s %s\n' "$suite" "$(describe_suite "$suite")"; done
        exit
        ;;
    --run) # Internal: runs one suite in a new shell, so that `set -e` applies to it.
        "run_$2"
        exit
        ;;
    --report) # Internal: like --run, and appends the result to $RESULTS.
        ! grep -qs ' FAILED ' "$RESULTS" || exit 0
        printf '=== %s: %s\n' "$2" "$(describe_suite "$2")"
        log=$(mktemp) status=0
        "$0" --run "$2" >"$log" 2>&1 </dev/null || status=$?
        case $status in
            0) result=passed ;;
            "$SKIPPED") result=skipped ;;
            *) result=FAILED ;;
        esac
        printf '\n--- %s\n%s\n=== %s: %s after %d s\n' "$2" "$(<"$log")" "$2" "$result" "$SECONDS"
        printf '%-12s %-8s %4d s\n' "$2" "$result" "$SECONDS" >>"$RESULTS"
        rm "$log"
        [[ $result == FAILED ]] || exit 0
        printf 'Run it alone with: tools/ci/test.sh %s\n' "$2"
        exit 1
        ;;
esac

selected=("$@")
((${#selected[@]} > 0)) || selected=("${SUITES[@]}")
[[ ${selected[0]} != --long ]] || selected=("${LONG_SUITES[@]}")
for suite in "${selected[@]}"; do
    [[ -n $(describe_suite "$suite") ]] || {
        printf 'test.sh: unknown suite: %s (available: %s)\n' "$suite" "${SUITES[*]}" >&2
        exit 2
    }
done

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
export RESULTS=$work/results COATCHECK_TEST_SKIPS=$work/skips

# report_skips prints each missing prerequisite, with the number of tests or suites that needed it.
report_skips() {
    [[ -s $COATCHECK_TEST_SKIPS ]] || return 0
    printf '\nSkipped for lack of a prerequisite:\n'
    sort "$COATCHECK_TEST_SKIPS" | uniq -c
}

if ((${#selected[@]} == 1)); then # stream the output instead of buffering it
    "$0" --run "${selected[0]}" || (($? == SKIPPED)) || status=1
    report_skips
    exit "${status:-0}"
fi

# run_phase SUITES runs the selected ones two at a time, because tests spend much time waiting.
run_phase() {
    local suite
    for suite in "${selected[@]}"; do
        [[ " $1 " != *" $suite "* ]] || printf '%s\n' "$suite"
    done | xargs -r -n 1 -P 2 "$0" --report
}

for phase in "${PHASES[@]}" "${LONG_SUITES[*]}"; do
    run_phase "$phase" || {
        status=1
        break
    }
done
report_skips
printf '\n%s\n' "$(<"$RESULTS")"
count() { grep -c " $1 " "$RESULTS" || true; }
printf 'suites: %d passed, %d failed, %d skipped\n' "$(count passed)" "$(count FAILED)" "$(count skipped)"
exit "${status:-0}"
