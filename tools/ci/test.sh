#!/usr/bin/env bash
# Runs the named test suites, by default the regular ones. No further suite starts after a failure.
# With --prepare, as in `make test`, it first installs their dependencies and builds.
#
# Suites and tests whose prerequisites are missing, such as root, are skipped and listed at the end.
# If CI is set, they fail instead.
#
#   tools/ci/test.sh [--prepare] [SUITE...]        tools/ci/test.sh list
set -euo pipefail
cd "$(dirname "$0")/../.."

# The same flags as in `make build`, so that all suites share its compiled packages.
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -trimpath -buildvcs=false"
PATH=$PWD/bin/toolchain:$PATH # see the Makefile

# The name of each suite, the groups of tools/dev/dependencies.txt that it needs, and its subject.
readonly SUITE_TABLE='
units          test             the Go packages
simulation     -                the store and the simulated cluster
extension      test             the PHP extension: .phpt, and its near cache reader under AddressSanitizer
packages       test             the Composer packages: PHPUnit, with and without the extension
node           test             one real daemon with php-fpm and the CLI
cluster        test             real clusters under faults
compat         test             comparisons with files, Redis and the frameworks'"'"' own drivers
dist           -                the documentation and the installation script
race           test             the Go packages, with the race detector
memory         test,valgrind    the extension'"'"'s memory ownership tests under Valgrind
all-memory     test,valgrind    every test of the extension under Valgrind
browser        test,browser     the status page and the demo in Chromium
slow           test,alerts      the regular Go suites with their long scenarios, such as upgrades (needs root; 25 minutes)
agents         test             the framework, differential and package tests through cluster agents
apps           apps             MediaWiki, DokuWiki, phpMyAdmin and others under nginx (needs root)
matrix         -                PHP 8.1 to 8.6, with old and new frameworks; ONLY selects a part (needs root)
portable       test,portable    the fallbacks for macOS, and cross-compilation
fresh          -                the README on minimal Debian 12 and 13 systems (needs root; 45 minutes)
deb            -                the packages and the operator guides in a booted Debian (needs root; 5 minutes)
release        test,release     the release artifacts, and the framework guides with Composer (needs root)
kubernetes     kubernetes       the Helm chart (needs root)
docker         -                the images and both Compose files (needs root)
fuzz           test             all fuzz targets, with generated inputs
chaos          test             power failures, 200 crashes, 5,000 PHP faults and 5 million bots (needs root)
chaos-cluster  test,alerts      faults in simulated and real clusters; CLUSTER_SEED replays one (needs root; 1 hour)
'

# The regular suites. Phases run one after another, and within a phase two suites run at a time,
# the slowest first. All other suites run alone.
readonly PHASES=('cluster units' 'node packages' 'compat simulation extension dist')
read -ra REGULAR_SUITES <<<"${PHASES[*]}"

is_regular() { [[ " ${REGULAR_SUITES[*]} " == *" $1 "* ]]; }

# describe_suite SUITE prints its subject, or nothing if there is no such suite.
describe_suite() { sed -n "s/^$1  *[^ ]*  *//p" <<<"$SUITE_TABLE"; }

list_dependencies() { awk -v suite="$1" '$1 == suite && $2 != "-" { gsub(",", "\n", $2); print $2 }' <<<"$SUITE_TABLE"; }

list_suites() {
    local suite subject
    while read -r suite _ subject; do
        [[ -n $suite ]] || continue
        printf '%s %-14s %s\n' "$(is_regular "$suite" && echo '*' || echo ' ')" "$suite" "$subject"
    done <<<"$SUITE_TABLE"
    printf '\n* runs by default\n'
}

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

# Exit status of a suite that cannot run on this machine.
readonly SKIPPED=77

# require PREREQUISITE... skips the suite unless all the commands and files exist.
require() {
    local prerequisite
    for prerequisite in "$@"; do
        command -v "$prerequisite" >/dev/null || [[ -e $prerequisite ]] && continue
        printf '%s is not installed: run the suite with make test\n' "$prerequisite" | tee -a "$COATCHECK_TEST_SKIPS"
        [[ -z ${CI:-} ]] || exit 1
        exit "$SKIPPED"
    done
}

# `make lint` runs go vet.
go_test() { go test -vet=off -timeout 30m "$@"; }

# The regular suites skip the tests that call check.Slow, and generate fewer random inputs.
short=true
go_test_regular() { go_test -short="$short" "$@"; }

# These two packages are single-threaded, so the race detector has nothing to find in them.
run_simulation() { GOGC=400 go_test_regular ./sidecar/internal/store ./sidecar/internal/cluster/replica; }

# Setting GOGC disables the daemon's heap ballast, which takes 0.3 s to allocate under the race
# detector.
run_units() {
    local -a packages
    mapfile -t packages < <(go list ./sidecar/... ./tools/... ./tests/{bench,internal}/... | grep -Ev '/(store|replica)$')
    GOGC=100 go_test_regular -p 4 "$@" "${packages[@]}"
}
run_race() { CGO_ENABLED=1 run_units -race; }
run_extension() {
    phpext-shim/test-region.sh
    JOBS=$(nproc) phpext-shim/test.sh
}
run_valgrind() {
    require valgrind
    JOBS=$(nproc) phpext-shim/test.sh --valgrind "$@"
}
run_memory() { run_valgrind "${VALGRIND_TESTS[@]/%/.phpt}"; }
run_all-memory() { run_valgrind; }
run_node() {
    local -a packages
    mapfile -t packages < <(go list ./tests/node/... | grep -v '/browser$')
    go_test_regular -count=1 -p 3 "${packages[@]}"
}
run_browser() { go_test -count=1 ./tests/node/browser; }
run_cluster() { go_test_regular -count=1 ./tests/cluster; }
run_compat() { go_test_regular -count=1 -p 2 ./tests/compat/...; }
run_slow() {
    short=false
    run_simulation
    run_units
    run_node
    run_compat
    run_cluster
}
run_dist() { go_test -count=1 ./tests/dist/...; }
run_packages() {
    require phpunit /usr/share/php/Illuminate /usr/share/php/Symfony/Bundle/{Framework,Security}Bundle
    tests/compat/packages/run.sh
}
run_agents() {
    export COATCHECK_TEST_AGENT=1
    go_test -count=1 ./tests/compat/{apps,differential}
    tests/compat/packages/run.sh laravel symfony wordpress
}
run_apps() { CI=1 go_test -tags realapps -count=1 -v ./tests/compat/realapps; }
run_kubernetes() { CI=1 go_test -tags kubernetes -count=1 -v ./tests/dist/kubernetes; }
run_matrix() {
    local -a parts
    read -ra parts <<<"${ONLY:-}"
    tools/ci/matrix/run.sh "${parts[@]}"
}
run_portable() { tools/ci/portable.sh; }
run_fresh() { tests/dist/fresh/run.sh; }
run_deb() { tests/dist/deb/run.sh; }
run_release() {
    tools/packaging/build.sh release
    tests/dist/release/run.sh
}
run_docker() { COATCHECK_DOCKER_TEST=1 docker/test.sh; }
run_fuzz() { tools/ci/fuzz.sh; }
run_chaos() {
    COATCHECK_TEST_LONG=1 go_test -timeout 1h -run TestDurability ./sidecar/internal/journal
    COATCHECK_TEST_LONG=1 go_test -count=1 -run TestNearCache ./tests/node/php
    CRASH_ROUNDS=200 go_test -count=1 -v -run Kill_PreservesAcknowledgedWrites ./tests/node/crash
    CHAOS_ROUNDS=5000 go_test -count=1 -v -run Chaos_KilledAndPausedWorkers ./tests/node/php
    BOT_FLOOD=1 go_test -count=1 -v -run Bots ./tests/node/overload
}
run_chaos-cluster() {
    local replica=./sidecar/internal/cluster/replica
    GOGC=400 go_test -timeout 1h -run WipedServer "$replica" -seeds 300 -pace 10
    # A simulation owns its process's random source, so the 2,000 seeds are divided among processes.
    seq 1000 100 2900 | GOGC=400 xargs -P "$(nproc)" -I FIRST \
        go test -timeout 1h -run PreservesAcknowledgedWrites "$replica" -seed FIRST -seeds 100 -pace 10
    CLUSTER_LONG=1 go_test -timeout 1h -count=1 -v ./tests/cluster
}

prepares=false
if [[ ${1:-} == --prepare ]]; then
    prepares=true
    shift
fi

case ${1:-} in
    list)
        list_suites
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
        printf '%-14s %-8s %4d s\n' "$2" "$result" "$SECONDS" >>"$RESULTS"
        rm "$log"
        [[ $result == FAILED ]] || exit 0
        printf 'Run it alone with: make test SUITE=%s\n' "$2"
        exit 1
        ;;
esac

selected=("$@")
((${#selected[@]} > 0)) || selected=("${REGULAR_SUITES[@]}")
for suite in "${selected[@]}"; do
    [[ -n $(describe_suite "$suite") ]] || {
        printf 'test.sh: unknown suite: %s (see make test SUITE=list)\n' "$suite" >&2
        exit 2
    }
done

if $prepares; then
    mapfile -t groups < <(for suite in "${selected[@]}"; do list_dependencies "$suite"; done | sort -u)
    tools/dev/install.sh build run "${groups[@]}"
    make build ext
fi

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

phases=("${PHASES[@]}")
for suite in "${selected[@]}"; do
    is_regular "$suite" || phases+=("$suite")
done
for phase in "${phases[@]}"; do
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
