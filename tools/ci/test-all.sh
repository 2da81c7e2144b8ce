#!/usr/bin/env bash
# Runs everything that a release must pass, continues after failures, and prints a table of the
# results. Used by `make test-all`.
#
#   tools/ci/test-all.sh             runs each step that has not passed on this product code yet
#   tools/ci/test-all.sh STEP...     runs these steps, even if they have passed
#   tools/ci/test-all.sh table       prints the table
#
# Results and logs are kept in bin/results, so an interrupted run resumes with the step that it was in.
# The exit status is 0 only if every step has passed. SOAK_DURATION lengthens the step `soak`.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly RESULTS=bin/results
readonly LOCK_DIR=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck
readonly SOAK_HOURS=${SOAK_DURATION:-1h}

# These would make a step run only a part of its suite, or other code, or ignore its failures.
unset MAKEFLAGS MFLAGS TEST ONLY PLATFORMS FUZZTIME SOAK_DURATION CLUSTER_SEED UPDATE_GOLDEN \
    COATCHECK_DAEMON COATCHECK_TEST_DAEMON COATCHECK_TEST_SUITE COATCHECK_DEB_CHROOT MODULES_DIR

# The tables list each step, and the components whose change outdates it. All steps but lint are suites
# of test.sh; `memory` is left out because `all-memory` includes it.
#
# A long step must pass once for each version, and again only if its subject changes.
readonly LONG_TABLE='
matrix         version extension packages
chaos-cluster  version cluster store
chaos          version journal store
soak-limit     version eviction store
seeds          version replication store
all-memory     version extension
arm64          version extension store
docker         version packaging
fresh          version installation
soak           version store
'

# The gate must pass on the final product code, so it runs last.
readonly GATE_TABLE='
lint           repository
race           daemon
deb            daemon extension packages packaging
selinux        daemon extension packages packaging
release        daemon extension packages packaging
browser        daemon extension packaging
apps           daemon extension packages
kubernetes     daemon extension packages packaging
full           daemon extension packages packaging
agents         daemon extension packages
portable       daemon extension packages
fuzz           daemon extension
'

readonly STEP_TABLE=$LONG_TABLE$GATE_TABLE

die() {
    printf 'test-all: %s\n' "$1" >&2
    exit 2
}

list_steps() { awk 'NF { print $1 }' <<<"$STEP_TABLE"; }

list_components() { awk -v step="$1" '$1 == step { for (i = 2; i <= NF; i++) print $i }' <<<"$STEP_TABLE"; }

# list_paths COMPONENT prints its files as Git pathspecs.
list_paths() {
    case $1 in
        daemon) printf '%s\n' sidecar go.mod go.sum Makefile ;;
        extension) echo phpext-shim ;;
        packages) echo composer ;;
        packaging) printf '%s\n' docker tools/packaging tools/demo ;;
        version) printf '%s\n' VERSION go.mod ;;
        replication) echo sidecar/internal/cluster/replica ;;
        cluster) echo sidecar/internal/cluster ;;
        journal) echo sidecar/internal/journal ;;
        store) echo sidecar/internal/store ;;
        eviction) echo 'sidecar/*/eviction*.go' ;;
        installation) printf '%s\n' Makefile tools/dev tools/demo ;;
    esac
}

# has_changed STEP COMMIT succeeds if one of the step's components has changed since the commit. Tests
# and documentation do not count, except for lint, which reads every file.
has_changed() {
    local component
    local -a paths=()
    if [[ $(list_components "$1") != repository ]]; then
        mapfile -t paths < <(for component in $(list_components "$1"); do list_paths "$component"; done)
        paths+=(':!*_test.go' ':!*/tests/*' ':!*/testdata/*' ':!*.md')
    fi
    ! git diff --quiet "$2" -- "${paths[@]}" 2>/dev/null
}

# print_row STEP prints the step's commit, duration and result.
print_row() {
    local commit=- seconds=0 result='not run'
    [[ ! -f $RESULTS/$1 ]] || read -r commit seconds result <"$RESULTS/$1"
    if [[ $result == passed ]] && has_changed "$1" "$commit"; then
        result='outdated: passed, but its code has changed since'
    fi
    printf '%-14s %-9s %5d s  %s\n' "$1" "$commit" "$seconds" "$result"
}

has_passed() { [[ $(print_row "$1") == *' s  passed' ]]; }

# print_table fails unless every step has passed.
print_table() {
    local step steps=0 passed=0
    printf '\n%-14s %-9s %7s  %s\n' step commit time result
    for step in $(list_steps); do
        print_row "$step"
        steps=$((steps + 1))
        ! has_passed "$step" || passed=$((passed + 1))
    done
    printf '\n%d of %d steps have passed on the code of %s. The logs are in %s.\n' \
        "$passed" "$steps" "$(git rev-parse --short=8 HEAD)" "$RESULTS"
    ((passed == steps))
}

# Without CI, a suite lists its missing prerequisites instead of failing.
execute_step() {
    case $1 in
        lint) make lint ;;
        soak) CI='' SOAK_DURATION=$SOAK_HOURS make test SUITE=soak ;;
        *) CI='' make test SUITE="$1" ;;
    esac
}

# list_skip_reasons LOG prints the reasons from the summary of test.sh, and the checks that lint skipped.
list_skip_reasons() {
    sed -n -e '/^Skipped for lack of a prerequisite:$/,/^$/ s/^ *[0-9]\+ //p' \
        -e 's/^  \([a-z-]\+\) \+skipped: not installed$/\1 is not installed/p' "$1"
}

# describe_checkout prints the commit, followed by any changes that are not committed.
describe_checkout() { git rev-parse --short=8 HEAD && git status --porcelain; }

run_step() {
    local step=$1 log=$RESULTS/$1.log start=$SECONDS commit reasons result=passed
    commit=$(git rev-parse --short=8 HEAD)
    [[ $(describe_checkout) == "$commit" ]] || die 'results belong to a commit: commit or remove your changes first'
    printf '=== %s: running; the log is %s\n' "$step" "$log"
    echo "$commit 0 interrupted" >"$RESULTS/$step"
    # In a subshell, so that the table of an interrupted run does not go to the log. A process that
    # outlives the step must not inherit the lock.
    (execute_step "$step") >"$log" 2>&1 </dev/null 9<&- || result=FAILED
    # The unprivileged user of `fresh` is expected to skip the tests that need root.
    if [[ $result == passed && $step != fresh ]]; then
        reasons=$(list_skip_reasons "$log" | paste -s -d ';' -)
        [[ -z $reasons ]] || result="not run: $reasons"
    fi
    [[ $(describe_checkout) == "$commit" ]] || result='FAILED: the checkout changed during the step'
    echo "$commit $((SECONDS - start)) $result" >"$RESULTS/$step"
    print_row "$step"
}

if [[ $* == table ]]; then
    print_table
    exit
fi
for step; do
    [[ -n $(list_components "$step") ]] || die "unknown step: $step (available: $(list_steps | xargs))"
done
[[ $SOAK_HOURS =~ ^[1-9][0-9]*h$ ]] || die "SOAK_DURATION is $SOAK_HOURS: it must be a whole number of hours, such as 2h"

mkdir -p "$RESULTS" "$LOCK_DIR"
# Steps that share the cores fail for lack of time, even if they belong to different checkouts.
exec 9<"$LOCK_DIR"
flock -n 9 || die 'another run is in progress on this machine: wait until it has ended'
trap 'print_table || true; exit 130' INT TERM
if (($# > 0)); then
    for step; do run_step "$step"; done
else
    for step in $(list_steps); do has_passed "$step" || run_step "$step"; done
fi
print_table
