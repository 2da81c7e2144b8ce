#!/usr/bin/env bash
# Tests isolate.sh on a systemd host with cgroup v2, which the selinux suite provides as a VM. A cluster
# is too slow under emulation, so one runc container stands in for the pods.
#
# As in the kubernetes suite, a node is isolated inside the isolated suite. The outer level gets its
# cgroup from systemd, and the inner one creates its own, as it would in a CI container.
set -euo pipefail

readonly ISOLATE=${0%/*}/isolate.sh
readonly MEMORY_LIMIT=$((32 << 20)) STATUS_KILLED=137 STATUS_INTERRUPTED=130

# assert_equal DESCRIPTION EXPECTED ACTUAL
assert_equal() {
    if [[ $3 != "$2" ]]; then
        printf 'FAIL %s: got\n%s\nwant\n%s\n' "$1" "$3" "$2" >&2
        exit 1
    fi
    echo "ok $1" >&2
}

print_own_controllers() { cat "/sys/fs/cgroup$(cut -d : -f 3 /proc/self/cgroup)/cgroup.controllers"; }

describe_host() {
    cat /proc/sys/kernel/hostname /proc/self/cgroup
    print_own_controllers
    grep cgroup /proc/self/mounts
    find /sys/fs/cgroup -ignore_readdir_race -name 'coatcheck-pods.*' -o -name kubepods
}

# The container survives half of its limit, but not twice as much, and then waits to be killed.
write_container_config() {
    local script="cd /sys/fs/cgroup; cat cpu.max cpuset.cpus pids.max; for size in $((MEMORY_LIMIT / 2)) $((MEMORY_LIMIT * 2));"
    script+=" do dd if=/dev/zero of=/dev/null bs=\$size count=1 status=none; echo \$?; done; exec sleep infinity"
    cat >config.json <<END
{
  "ociVersion": "1.0.2",
  "root": {"path": "root"},
  "process": {"cwd": "/", "env": ["PATH=/usr/bin"], "args": ["sh", "-c", "$script"]},
  "mounts": [
    {"destination": "/usr", "source": "/usr", "options": ["bind", "ro"]},
    {"destination": "/proc", "type": "proc"},
    {"destination": "/sys/fs/cgroup", "type": "cgroup"}
  ],
  "linux": {
    "namespaces": [{"type": "mount"}, {"type": "pid"}, {"type": "cgroup"}],
    "cgroupsPath": "/kubepods/pod",
    "resources": {"memory": {"limit": $MEMORY_LIMIT}, "cpu": {"quota": 90000, "period": 100000, "cpus": "0"}, "pids": {"limit": 50}}
  }
}
END
}

run_node() {
    assert_equal 'a node sees only its own cgroups' /sys/fs/cgroup/init/ "$(echo /sys/fs/cgroup/*/)"
    assert_equal "a node can change only its network's settings" /proc/sys/net/ipv4/ip_forward \
        "$(find /proc/sys/{kernel/panic,net/ipv4/ip_forward} /sys/kernel/mm/transparent_hugepage/enabled -writable)"
    hostname node
    mkdir -p /run/container/root
    cd /run/container
    ln -s usr/lib usr/lib64 root
    write_container_config
    exec runc run pod
}

run_suite() {
    local before node status=0
    local -a output
    before=$(describe_host)
    exec 3< <(exec "$ISOLATE" "$0" run_node)
    node=$!
    mapfile -t -n 5 -u 3 output
    assert_equal 'a container has its CPU and process limits' '90000 100000 0 50' "${output[*]:0:3}"
    assert_equal "a container's memory limit is enforced" "0 $STATUS_KILLED" "${output[*]:3}"
    kill -TERM "$node"
    wait "$node" || status=$?
    assert_equal 'SIGTERM stops a node' "$STATUS_INTERRUPTED" "$status"
    assert_equal 'a node leaves nothing behind' "$before" "$(describe_host)"

    echo -cpu >/sys/fs/cgroup/cgroup.subtree_control
    assert_equal 'a missing controller is reported' \
        'nodes need the cpu controller; enable it in /sys/fs/cgroup/cgroup.subtree_control' "$("$ISOLATE" true 2>&1)"
    sleep infinity & # would keep the suite's cgroup from being removed, if it survived
}

run_host() {
    local before
    assert_equal 'the caller lacks the cpu controller' 'memory pids' "$(print_own_controllers)"
    before=$(describe_host)
    unshare --net "$ISOLATE" "$0" run_suite
    assert_equal 'the suite leaves nothing behind' "$before" "$(describe_host)"
}

# In a slice of its own, no other unit has made systemd enable the controllers.
(($# > 0)) || exec systemd-run --quiet --scope --slice caller "$0" run_host
"$1"
