#!/usr/bin/env bash
# Runs the named test suites, by default the quick tier of the regular ones, and ends with a summary.
# With --prepare, as in `make test`, it first installs their dependencies and builds.
#
# The suite `full` adds the long scenarios to all regular suites, and full/SUITE to one of them.
# If TEST is set, only the test of that name runs, as the summary prints it.
#
# Suites and tests whose prerequisites are missing, such as root, are skipped and listed at the end.
# If CI is set, they fail instead.
#
#   tools/ci/test.sh [--prepare] [SUITE...]        tools/ci/test.sh list
set -euo pipefail
cd "$(dirname "$0")/../.."
readonly SCRIPT=tools/ci/test.sh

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
full           test,alerts,databases  all of the above with their long scenarios; full/SUITE selects one (needs root; 45 minutes)
race           test             the Go packages and a real cluster, with the race detector
memory         test,valgrind    the extension'"'"'s memory ownership tests under Valgrind
all-memory     test,valgrind    every test of the extension under Valgrind
browser        test,browser     the status page and the demo in Chromium
agents         test             the node, framework, differential and package tests through cluster agents (needs root)
apps           apps             MediaWiki, DokuWiki, phpMyAdmin and others under nginx (needs root)
matrix         -                PHP 8.1 to 8.6, with old and new frameworks; ONLY selects a part (needs root)
portable       test,portable    the fallbacks for macOS, and cross-compilation
arm64          arm64            the arm64 daemon and extension under emulation (needs root)
fresh          -                the README on minimal Debian 12 and 13 systems (needs root; 45 minutes)
deb            -                the packages and the operator guides in a booted Debian (needs root; 5 minutes)
selinux        selinux          the RPM package and its guide under SELinux, in an emulated machine (needs root; 10 minutes)
release        test,release     the release artifacts, and the framework guides with Composer (needs root)
kubernetes     kubernetes       the Helm chart and its guide in real pods (needs root; 10 minutes, and the images)
docker         -                the images and both Compose files (needs root)
fuzz           test             all fuzz targets, with generated inputs
chaos          test             power failures, 200 crashes, 5,000 PHP faults, full-size floods and 5 million bots (needs root)
chaos-cluster  test,alerts      long faults in real clusters; CLUSTER_SEED replays one (needs root)
seeds          -                2,000 histories of faults in the simulated cluster (1 hour)
soak           test             paced PHP traffic, under which resource use must level off; SOAK_DURATION shortens it (1 hour)
soak-limit     test             a cluster at its memory limit, with failing servers, beside Redis; SOAK_DURATION shortens it (30 minutes)
'

# The regular suites, the slowest first.
readonly REGULAR_SUITES=(packages compat units node simulation cluster extension dist)

is_regular() { [[ " ${REGULAR_SUITES[*]} " == *" ${1#full/} "* ]]; }

# can_share_cpu SUITE succeeds if another suite may run beside it. The long scenarios of `node`
# saturate the CPU with floods, and those of `cluster` count the elections that a starved server causes.
can_share_cpu() { is_regular "$1" && [[ $1 != full/node && $1 != full/cluster ]]; }

# describe_suite SUITE prints its subject, or nothing if there is no such suite.
describe_suite() {
    [[ $1 != full/* ]] || is_regular "$1" || return 0
    awk -v suite="${1#full/}" '$1 == suite { sub(/^[^ ]+ +[^ ]+ +/, ""); print }' <<<"$SUITE_TABLE"
}

list_dependencies() { awk -v suite="${1%/*}" '$1 == suite && $2 != "-" { gsub(",", "\n", $2); print $2 }' <<<"$SUITE_TABLE"; }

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
    pipeline pipeline_retry client_fuzz_responses session_regenerate_id
    session_save_path session_too_large
    session_reset session_start_after_exception
    session_upload_progress session_write_other_id
    migration_before_script migration_redis_address migration_redis_dies migration_subclass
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
go_test() { go test -vet=off -timeout 30m "$@" ${TEST:+-v -run "^$TEST\$"}; }

# The quick tier skips the tests that call check.Slow, and generates fewer random inputs.
short=true
go_test_regular() { COATCHECK_TEST_DAEMON=$PWD/bin/coatcheck go_test -short="$short" "$@"; }

run_simulation() { GOGC=400 go_test_regular ./sidecar/internal/store ./sidecar/internal/cluster/replica; }

list_unit_packages() {
    go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' \
        ./sidecar/... ./tools/... ./tests/{bench,internal}/... | grep -Ev '/(store|replica)$'
}

run_units() {
    local -a packages
    mapfile -t packages < <(list_unit_packages)
    go_test_regular -p 4 "${packages[@]}"
}

# run_named_tests DIRECTORY NAMES FLAG... fails if a test does not exist, which go test would ignore.
run_named_tests() {
    local name
    local -a names
    mapfile -t names <<<"$2"
    for name in "${names[@]}"; do
        grep -q "^func $name(" "$1"/*_test.go && continue
        printf '%s has no test named "%s"\n' "$1" "$name"
        return 1
    done
    go_test -count=1 -run "^(${2//$'\n'/|})\$" "${@:3}" "$1"
}

# list_concurrent_tests DIRECTORY prints the tests of every file that starts a goroutine.
list_concurrent_tests() {
    grep -lE '^\s*go |\.(Go|AfterFunc)\(' "$1"/*_test.go | xargs sed -nE 's/^func (Test[^(]+)\(.*/\1/p'
}

readonly RACE_CLUSTER_TESTS='TestGuarantee1_MutualExclusion
TestGuarantee6_Durability'

# The simulated cluster and most tests of the store are single-threaded, and would take many minutes.
run_race() {
    local store=./sidecar/internal/store
    local -a packages
    mapfile -t packages < <(list_unit_packages | grep -v '/app$')
    short=false CGO_ENABLED=1 go_test_regular -race -p 4 "${packages[@]}"
    # It runs up to seven nodes in one process. Beside other packages, they miss the deadlines of requests.
    short=false CGO_ENABLED=1 go_test_regular -race ./sidecar/internal/app
    CGO_ENABLED=1 run_named_tests "$store" "$(list_concurrent_tests "$store")" -race
    # An agent and three servers. The tests in tests/cluster wait for balanced leadership, which servers
    # this slow may never reach, because they put each other on probation.
    COATCHECK_TEST_RACE=1 COATCHECK_TEST_AGENT=1 run_named_tests ./tests/node/php "$RACE_CLUSTER_TESTS" -parallel 1
}

# run_phpt ARGUMENT... records the tests that lack a prerequisite, but not those that Valgrind or
# the version of PHP rules out. The suite `matrix` covers the other versions.
run_phpt() {
    local output skips
    output=$(phpext-shim/test.sh "$@" 2>&1)
    printf '%s\n' "$output"
    skips=$(sed -nE '/(under Valgrind|requires PHP [0-9.]+)$/ !s/.*SKIP.* reason: //p' <<<"$output" | tee -a "$COATCHECK_TEST_SKIPS")
    [[ -z ${CI:-} || -z $skips ]]
}
run_extension() {
    phpext-shim/test-region.sh
    run_phpt ${TEST:+"$TEST"}
}
run_valgrind() {
    require valgrind
    [[ -z ${TEST:-} ]] || set -- "$TEST"
    JOBS=$(nproc) run_phpt --valgrind "$@"
}
run_memory() { run_valgrind "${VALGRIND_TESTS[@]/%/.phpt}"; }
run_all-memory() { run_valgrind; }
run_node() {
    local -a packages
    mapfile -t packages < <(go list ./tests/node/... | grep -v '/browser$')
    go_test_regular -count=1 -p 2 "${packages[@]}"
}
run_browser() { go_test -count=1 ./tests/node/browser; }
run_cluster() { go_test_regular -count=1 ./tests/cluster; }
run_compat() { go_test_regular -count=1 -p 2 ./tests/compat/...; }
run_dist() { go_test_regular -count=1 ./tests/dist/...; }
run_packages() {
    require phpunit /usr/share/php/Illuminate /usr/share/php/Symfony/Bundle/{Framework,Security}Bundle
    local -a options=()
    ! $short || options=(--quick)
    tests/compat/packages/run.sh "${options[@]}"
}
run_agents() {
    export COATCHECK_TEST_AGENT=1
    short=false run_node
    # Each package runs several clusters at once. Together, they starve a large write past its deadline.
    go_test -count=1 -p 1 ./tests/compat/{apps,differential}
    go_test -count=1 -run TestBulk ./tests/compat/redis
    tests/compat/packages/run.sh laravel symfony wordpress
}
run_apps() { CI=1 go_test -tags realapps -count=1 -v ./tests/compat/realapps; }
run_kubernetes() { COATCHECK_TEST_DAEMON=$PWD/bin/coatcheck go_test -tags kubernetes -timeout 1h -count=1 -v ./tests/dist/kubernetes; }
run_matrix() {
    local -a parts
    read -ra parts <<<"${ONLY:-}"
    tools/ci/matrix/run.sh "${parts[@]}"
}
run_portable() { tools/ci/portable.sh; }
run_arm64() { tests/dist/arm64/run.sh; }
run_fresh() { tests/dist/fresh/run.sh; }
run_deb() { tests/dist/deb/run.sh; }
run_selinux() { tests/dist/selinux/run.sh ${TEST:+"$TEST"}; }
run_release() { tools/packaging/build.sh release && tests/dist/release/run.sh; }
run_docker() { COATCHECK_DOCKER_TEST=1 docker/test.sh; }
run_soak() { go_test -tags soak -timeout 0 -count=1 -v ./tests/soak; }
run_soak-limit() { go_test -tags soak -timeout 0 -count=1 -v ./tests/soak/fullstore; }
run_fuzz() { tools/ci/fuzz.sh; }
run_chaos() {
    COATCHECK_TEST_LONG=1 go_test -timeout 1h -run TestDurability ./sidecar/internal/journal
    COATCHECK_TEST_LONG=1 go_test -count=1 -run TestNearCache ./tests/node/php
    COATCHECK_TEST_LONG=1 go_test -timeout 1h -count=1 -p 1 -run 'TestFlood|SizingRule' ./tests/node/{flood,overload}
    COATCHECK_TEST_LONG=1 COATCHECK_TEST_AGENT=1 go_test -timeout 1h -count=1 -run TestFlood ./tests/node/flood
    COATCHECK_TEST_LONG=1 go_test -count=1 -v -run AtAMillionEntries ./tests/node/inspect
    COATCHECK_TEST_LONG=1 TEST=DefaultModeTest tests/compat/packages/run.sh laravel
    COATCHECK_TEST_LONG=1 go_test -count=1 -run TestStarvedCPU ./tests/node/crash
    CRASH_ROUNDS=200 go_test -count=1 -v -run Kill_PreservesAcknowledgedWrites ./tests/node/crash
    CHAOS_ROUNDS=5000 go_test -count=1 -v -run Chaos_KilledAndPausedWorkers ./tests/node/php
    BOT_FLOOD=1 go_test -count=1 -v -run Bots ./tests/node/overload
}
run_chaos-cluster() { CLUSTER_LONG=1 COATCHECK_TEST_LONG=1 go_test -timeout 1h -count=1 -v ./tests/cluster; }
run_seeds() {
    local replica=./sidecar/internal/cluster/replica
    COATCHECK_TEST_LONG=1 GOGC=400 go_test -run 'DetectsInjectedBugs|StutteringAgentDelaysFewPages' "$replica"
    GOGC=400 go_test -timeout 1h -run WipedServer "$replica" -seeds 300 -pace 10
    # A simulation owns its process's random source, so the 2,000 seeds are divided among processes.
    seq 1000 100 2900 | GOGC=400 xargs -P "$(nproc)" -I FIRST \
        go test -timeout 1h -run PreservesAcknowledgedWrites "$replica" -seed FIRST -seeds 100 -pace 10
}

# run_suite SUITE runs every step of the suite, and fails if any of them did.
run_suite() {
    local suite_status=0
    [[ $1 != full/* ]] || short=false
    set +e -E
    trap 'suite_status=1' ERR
    "run_${1#full/}"
    exit "$suite_status"
}

# list_failed_tests LOG prints the names of the Go, PHPUnit and .phpt tests that failed or timed out.
list_failed_tests() {
    sed -nE -e 's/.*--- FAIL: ([^ /]+).*/\1/p' \
        -e '/^\trunning tests:/,/^$/ s/^\t\t([^ /]+).*/\1/p' \
        -e 's/.*(FAIL|BORK|LEAK).* \[(.*\/)?([^/]+\.phpt)\].*/\3/p' "$1" | sort -u
}

# has_passed_test LOG succeeds if a Go, PHPUnit or .phpt test has run and passed.
has_passed_test() { grep -qE '^--- PASS: |: [1-9][0-9]* tests ran$|^Tests passed +: +[1-9]' "$1"; }

# print_line FORMAT ARGUMENT... prints over the progress line, if there is one.
print_line() {
    [[ ! -t 1 ]] || printf '\r\e[K'
    # shellcheck disable=SC2059 # the caller's format
    printf "$1\n" "${@:2}"
}

log_of() { printf '%s' "$work/${1/\//-}.log"; }

print_log() { print_line '\n--- %s\n%s' "$1" "$(<"$(log_of "$1")")"; }

# report_suite SUITE runs the suite, and records its result in $work. Unless it is the only suite, its
# output is printed at the end, so that it does not mix with another's.
report_suite() {
    local suite=$1 log status=0 result
    log=$(log_of "$suite")
    print_line '=== %s: %s' "$suite" "$(describe_suite "$suite")"
    echo "$suite" >>"$work/started"
    if (($(wc -l <"$work/selected") == 1)); then
        "$SCRIPT" --run "$suite" 2>&1 </dev/null | tee "$log" || status=$?
    else
        "$SCRIPT" --run "$suite" >"$log" 2>&1 </dev/null || status=$?
        print_log "$suite"
    fi
    case $status in
        0) result=passed ;;
        "$SKIPPED") result=skipped ;;
        *) result=FAILED ;;
    esac
    if [[ $result == passed && -n ${TEST:-} ]] && ! has_passed_test "$log"; then
        print_line 'No test named %s ran. Check its name, and select full/SUITE for a long scenario.' "$TEST"
        result=FAILED
    fi
    print_line '=== %s: %s after %d s' "$suite" "$result" "$SECONDS"
    printf '%-16s %-8s %4d s\n' "$suite" "$result" "$SECONDS" >>"$work/results"
}

# list_unfinished FILE prints the suites in the file that have no result.
list_unfinished() { cut -d ' ' -f 1 "$work/results" | grep -vxFf - "$1" || true; }

# show_progress keeps a line up to date with the suites that are running, until it is killed.
show_progress() {
    local line
    SECONDS=0
    while sleep 1; do
        printf -v line '[%d:%02d] %d of %d suites finished; running: %s' $((SECONDS / 60)) $((SECONDS % 60)) \
            "$(wc -l <"$work/results")" "${#selected[@]}" "$(list_unfinished "$work/started" | paste -s -d ' ' -)"
        printf '\r\e[K\e[?7l%s\e[?7h' "$line" # without wrapping
    done
}

# print_repeat_commands SUITE also names the whole suite, because a crash or a compiler error has no
# test's name.
print_repeat_commands() {
    local test
    if [[ -e $(log_of "$1") ]]; then
        for test in $(list_failed_tests "$(log_of "$1")"); do
            printf '    make test SUITE=%s TEST=%s\n' "$1" "$test"
        done
    fi
    printf '    make test SUITE=%s\n' "$1"
}

list_results() { awk -v result="$1" '$2 == result { print $1 }' "$work/results"; }

# print_summary fails if a suite has failed, or did not finish.
print_summary() {
    local suite
    local -a failed
    for suite in $(list_unfinished "$work/selected"); do
        [[ ! -e $(log_of "$suite") ]] || ((${#selected[@]} == 1)) || print_log "$suite"
        printf '%-16s FAILED   did not finish\n' "$suite" >>"$work/results"
    done
    print_line '\n%s' "$(<"$work/results")"
    printf '%-25s %4d s\n' total "$SECONDS"
    if [[ -s $COATCHECK_TEST_SKIPS ]]; then
        printf '\nSkipped for lack of a prerequisite:\n'
        sort "$COATCHECK_TEST_SKIPS" | uniq -c
    fi
    mapfile -t failed < <(list_results FAILED)
    if ((${#failed[@]} > 0)); then
        printf '\nRepeat the failed tests, or their whole suites, with:\n'
        for suite in "${failed[@]}"; do print_repeat_commands "$suite"; done
    fi
    printf '\nsuites: %d passed, %d failed, %d skipped\n' \
        "$(list_results passed | wc -l)" "${#failed[@]}" "$(list_results skipped | wc -l)"
    ((${#failed[@]} == 0))
}

# finish runs on exit, so that an interrupted run has a summary too.
finish() {
    local status=0
    jobs -p | xargs -r kill 2>/dev/null || true # the progress line, unless a signal has ended it
    wait
    print_summary || status=1
    rm -rf "$work"
    exit "$status"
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
    --run) run_suite "$2" ;; # internal
    --report)                # internal
        work=$2
        report_suite "$3"
        exit
        ;;
esac

(($# > 0)) || set -- "${REGULAR_SUITES[@]}"
selected=()
for suite in "$@"; do
    if [[ -z $(describe_suite "$suite") ]]; then
        printf 'test.sh: unknown suite: %s (see make test SUITE=list)\n' "$suite" >&2
        exit 2
    elif [[ $suite == full ]]; then
        selected+=("${REGULAR_SUITES[@]/#/full/}")
    else
        selected+=("$suite")
    fi
done

if $prepares; then
    # Up to the installation, which asks for a newer one, this script must work with macOS's Bash 3.2.
    groups=$(for suite in "${selected[@]}"; do list_dependencies "$suite"; done | sort -u)
    # shellcheck disable=SC2086 # a list of groups
    tools/dev/install.sh build run runner $groups
    installed_at=$SECONDS
    make build ext
    printf 'test.sh: the installation took %d s, and the build %d s\n' "$installed_at" $((SECONDS - installed_at))
    SECONDS=0
fi

mapfile -t selected < <(printf '%s\n' "${selected[@]}" | awk '!seen[$0]++')
work=$(mktemp -d)
printf '%s\n' "${selected[@]}" >"$work/selected"
touch "$work"/{started,results}
export COATCHECK_TEST_SKIPS=$work/skips
trap finish EXIT
if [[ -t 1 ]] && ((${#selected[@]} > 1)); then
    show_progress &
fi

# run_suites COUNT runs the suites on its input, so many at a time. xargs would stop if one is killed.
run_suites() { xargs -r -n 1 -P "$1" sh -c '"$@" || true' sh "$SCRIPT" --report "$work"; }

# Tests spend much time waiting, so two suites run at a time where they can.
for suite in "${selected[@]}"; do ! can_share_cpu "$suite" || echo "$suite"; done | run_suites 2
for suite in "${selected[@]}"; do can_share_cpu "$suite" || echo "$suite"; done | run_suites 1
