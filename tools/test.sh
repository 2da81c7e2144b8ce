#!/usr/bin/env bash
# Runs the suites of `make test`, two at a time, and begins no other after one that fails.
# Suites can be named to run only those; the long ones run only when they are named, or by `make
# check-long`:
#
#   tools/test.sh [SUITE...]        tools/test.sh --list        tools/test.sh --long
set -euo pipefail
cd "$(dirname "$0")/.."

# The same flags as in `make build`, so that all suites share its compiled packages.
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -trimpath -buildvcs=false"

# The longest is the first, so that the others run beside it.
readonly SUITES=(end-to-end static units extension memory packages docker)
readonly LONG=(fuzz all-memory)

# The tests in which memory passes between PHP, the extension and a connection that outlives the
# request, or in which a request ends in the middle.
readonly OWNERSHIP=(
    call_refuses_what_cannot_be_sent closed_in_the_middle_of_a_reply daemon_killed_in_the_middle
    data_of_every_size_and_byte every_ending_writes_and_releases
    end_of_a_request forked_child_leaves_its_parents_session_alone
    kv_functions kv_functions_throw nonsense_from_the_daemon_closes_the_connection
    pipeline_keeps_keys_and_order random_replies_do_no_harm regenerate_id_moves_data_and_lock
    save_path_carries_socket_and_settings session_above_the_frame_limit
    session_reset_releases_its_own_lock start_after_a_wrapped_read_threw
    upload_progress_leaves_no_lock writes_through_a_handler_object
)

# The simulation of a cluster has one goroutine. The race detector would make it ten times as slow.
# These tests of its package have more.
readonly CONCURRENT='TestAnAnswerForAnotherHost|FuzzServe'

title() {
    case $1 in
        static) echo 'static checks: gofmt, go vet, shellcheck, clang-format, cppcheck, phpcs' ;;
        units) echo 'the Go packages, with the race detector' ;;
        extension) echo 'the PHP extension: .phpt' ;;
        memory) echo 'the PHP extension under valgrind: the tests that pass memory between owners' ;;
        end-to-end) echo 'end to end: daemon, extension and php-fpm' ;;
        packages) echo 'the Composer packages: PHPUnit against a live daemon, with the extension and without' ;;
        docker) echo 'the Docker images and compose' ;;
        fuzz) echo 'every fuzz target for a while, beyond the inputs that the units suite runs' ;;
        all-memory) echo 'the PHP extension under valgrind: every test' ;;
    esac
}

# A suite ends with this status to say that it could not be run here; it has printed why.
readonly SKIPPED=77

run_static() { tools/static.sh; }

# The store and its tests have no goroutines. With GOGC the daemons reserve no memory for garbage,
# for which the race detector takes 0.3 s.
run_units() {
    local -a packages
    mapfile -t packages < <(go list ./sidecar/... | grep -Ev '/(store|cluster)$')
    GOGC=100 CGO_ENABLED=1 go test -race -timeout 20m "${packages[@]}"
    CGO_ENABLED=1 go test -race -run "$CONCURRENT" ./sidecar/internal/cluster
    go test -timeout 20m ./sidecar/internal/store ./sidecar/internal/cluster
}
run_extension() { JOBS=$(nproc) phpext-shim/test.sh; }
run_memory() { JOBS=$(nproc) phpext-shim/test.sh --valgrind "${OWNERSHIP[@]/%/.phpt}"; }
run_end-to-end() { go test -count=1 -timeout 30m -p 3 ./tests/...; }
run_packages() { tests/packages/run.sh; }
run_docker() { docker/test.sh; }
run_fuzz() { tools/fuzz.sh; }
run_all-memory() { JOBS=$(nproc) phpext-shim/test.sh --valgrind; }

case ${1:-} in
    --list)
        for suite in "${SUITES[@]}" "${LONG[@]}"; do printf '%-12s %s\n' "$suite" "$(title "$suite")"; done
        exit
        ;;
    --run) # one suite, in a shell of its own, so that `set -e` holds in it
        "run_$2"
        exit
        ;;
    --report) # the same with its result, which is also a line of the file RESULTS. 255 ends xargs.
        printf '=== %s: %s\n' "$2" "$(title "$2")"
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
        printf 'Run it alone with: tools/test.sh %s\n' "$2"
        exit 255
        ;;
esac

wanted=("$@")
((${#wanted[@]} > 0)) || wanted=("${SUITES[@]}")
[[ ${wanted[0]} != --long ]] || wanted=("${LONG[@]}")
for suite in "${wanted[@]}"; do
    [[ -n $(title "$suite") ]] || {
        printf 'test.sh: no such suite: %s (there are: %s)\n' "$suite" "${SUITES[*]}" >&2
        exit 2
    }
done
if ((${#wanted[@]} == 1)); then # its output is seen at once
    "$0" --run "${wanted[0]}" || (($? == SKIPPED))
    exit
fi

# Two suites run at a time, because tests mostly wait.
RESULTS=$(mktemp)
export RESULTS
trap 'rm "$RESULTS"' EXIT
printf '%s\n' "${wanted[@]}" | xargs -n 1 -P 2 "$0" --report || status=1
printf '\n%s\n' "$(<"$RESULTS")"
count() { grep -c " $1 " "$RESULTS" || true; }
printf 'suites: %d passed, %d failed, %d skipped\n' "$(count passed)" "$(count FAILED)" "$(count skipped)"
exit "${status:-0}"
