#!/usr/bin/env bash
# Tests the RPM package and the Linux archive in an emulated machine, in which Debian's SELinux policy
# and a php-fpm that is set up like RHEL's stand in for RHEL. Used by `make test SUITE=selinux`.
# Requires root.
#
#   tests/dist/selinux/run.sh [SCENARIO...]
#
# Each scenario boots a clean machine. By default, all of them run, concurrently.
set -euo pipefail
cd "$(dirname "$0")/../../.."

readonly SCENARIOS=(enforcing disabled cgroup-v2)

die() {
    printf 'test-selinux: %s\n' "$1" >&2
    exit 1
}

# stage_packages fills $work/test with the files that guest.sh needs, unless it has done so already.
stage_packages() {
    local system
    [[ ! -d $work/test ]] || return 0
    PLATFORMS=linux/amd64 tools/packaging/build.sh release >/dev/null
    mkdir "$work/test"
    cp -r dist/{*.rpm,*_linux_amd64.tar.gz,php_coatcheck-*-src.tgz} composer/{client,session-handler} docs \
        tests/dist/{selinux/*,print-code-block.sh} "$work/test/"
    system=$(tools/ci/vm/build.sh)
    tools/ci/chroot.sh --private-network --private-tmp --bind "$work/test" /test "$system/root" HOME=/tmp /test/prepare.sh \
        >"$work/prepare.log" 2>&1 || die "prepare.sh failed: $(tail -n 20 "$work/prepare.log")"
}

# start_scenario NAME boots its machine in the background.
start_scenario() {
    case $1 in
        enforcing)
            stage_packages
            tools/ci/vm/run.sh --selinux "$work/test" ./guest.sh enforcing &
            ;;
        disabled)
            stage_packages
            tools/ci/vm/run.sh "$work/test" ./guest.sh disabled &
            ;;
        cgroup-v2) tools/ci/vm/run.sh tests/dist/kubernetes ./test-cgroup-v2.sh & ;;
        *) die "unknown scenario: $1 (available: ${SCENARIOS[*]})" ;;
    esac
}

((EUID == 0)) || die "must be run as root to build the machine's system"
[[ $(uname -m) == x86_64 ]] || die "must be run on amd64 to build the machine's system"
(($# > 0)) || set -- "${SCENARIOS[@]}"
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
declare -A pids
for scenario; do
    start_scenario "$scenario"
    pids[$scenario]=$!
done
failed=()
for scenario; do
    wait "${pids[$scenario]}" || failed+=("$scenario")
done
((${#failed[@]} == 0)) || die "failed scenarios: ${failed[*]}"
printf 'test-selinux: passed\n'
