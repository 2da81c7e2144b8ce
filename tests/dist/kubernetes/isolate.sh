#!/usr/bin/env bash
# Runs a command in new mount, PID, IPC, UTS and cgroup namespaces, below the caller's cgroups. Of the
# kernel's settings, it can change only those cgroups and the network namespace, which the caller must
# provide. SIGTERM kills all its processes.
#
#   unshare --net tests/dist/kubernetes/isolate.sh COMMAND...
set -euo pipefail

readonly HIERARCHIES=(cpu cpuacct cpuset memory devices freezer blkio pids systemd unified)

# print_cgroup HIERARCHY prints the directory of this script's cgroup.
print_cgroup() {
    local controller=${1/systemd/name=systemd}
    awk -F : -v controller="${controller/unified/}" -v root="/sys/fs/cgroup/$1" '$2 == controller { print root $3 }' "/proc/$$/cgroup"
}

# enter_cgroups moves the current subshell into new cgroups.
enter_cgroups() {
    local cgroup file
    for cgroup in "${cgroups[@]}"; do
        mkdir "$cgroup"
        for file in cpuset.cpus cpuset.mems; do # a new cpuset is empty
            [[ ! -f $cgroup/$file ]] || cat "$cgroup/../$file" >"$cgroup/$file"
        done
        echo "$BASHPID" >"$cgroup/cgroup.procs"
    done
}

# clean_up waits for the killed processes, because only an empty cgroup can be removed.
clean_up() {
    local cgroup deadline=$((SECONDS + 60))
    trap '' INT TERM
    jobs -pr | xargs -r kill -KILL
    for cgroup in "${cgroups[@]}"; do
        while [[ -d $cgroup ]] && ((SECONDS < deadline)); do
            find "$cgroup" -depth -type d -delete 2>/dev/null || sleep 0.1
        done
    done
}

# Mounted afresh, each hierarchy has the namespace's own cgroup as its root.
mount_cgroups() {
    local hierarchy
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for hierarchy in "${HIERARCHIES[@]}"; do
        case $hierarchy in
            unified) mount --mkdir -t cgroup2 cgroup2 /sys/fs/cgroup/unified ;;
            *) mount --mkdir -t cgroup -o "${hierarchy/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$hierarchy" ;;
        esac
    done
}

protect_host() {
    umount --recursive /sys
    mount -t sysfs sysfs /sys
    mount -o remount,bind,ro /sys
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    mount -t tmpfs tmpfs /run
}

if [[ $1 == --inside ]]; then
    protect_host
    mount_cgroups
    exec "${@:2}"
fi

cgroups=()
for hierarchy in "${HIERARCHIES[@]}"; do
    parent=$(print_cgroup "$hierarchy")
    if [[ ! -w $parent/cgroup.procs ]]; then
        echo "nodes need hybrid cgroup v1, with a separate writable hierarchy for $hierarchy" >&2
        exit 1
    fi
    cgroups+=("$parent/coatcheck-pods.$$")
done
trap clean_up EXIT
trap 'exit 130' INT TERM
(
    enter_cgroups
    exec setpriv --pdeathsig KILL unshare --mount --pid --ipc --uts --cgroup --kill-child --mount-proc \
        catatonit -- "$0" --inside "$@"
) &
wait $!
