#!/usr/bin/env bash
# Runs a command in new cgroups, and in new mount, PID, IPC, UTS and cgroup namespaces. Of the kernel's
# settings, it can change only those cgroups and the network namespace, which the caller must provide.
# SIGTERM kills all its processes.
#
# On hybrid cgroup v1, the new cgroups are below the caller's. On cgroup v2, a cgroup with processes
# cannot delegate controllers, so the new one is beside the caller's, or in the same systemd slice.
#
#   unshare --net tests/dist/kubernetes/isolate.sh COMMAND...
set -euo pipefail

readonly CGROUP_NAME=coatcheck-pods.$$
readonly V1_HIERARCHIES=(cpu cpuacct cpuset memory devices freezer blkio pids systemd unified)
# The kubelet uses the other controllers only if they are available.
readonly V2_CONTROLLERS=(cpu cpuset memory pids)

# This script creates the directories in cgroups, unless systemd creates a scope for it.
cgroups=() scope=''

die() {
    echo "$1" >&2
    exit 1
}

is_cgroup_v2() { [[ -e /sys/fs/cgroup/cgroup.controllers ]]; }

# print_v1_cgroup HIERARCHY prints the directory of this script's cgroup.
print_v1_cgroup() {
    local controller=${1/systemd/name=systemd}
    awk -F : -v controller="${controller/unified/}" -v root="/sys/fs/cgroup/$1" '$2 == controller { print root $3 }' "/proc/$$/cgroup"
}

choose_v1_cgroups() {
    local hierarchy parent
    for hierarchy in "${V1_HIERARCHIES[@]}"; do
        parent=$(print_v1_cgroup "$hierarchy")
        [[ -w $parent/cgroup.procs ]] ||
            die "nodes need cgroup v2, or hybrid cgroup v1 with a separate writable hierarchy for $hierarchy"
        cgroups+=("$parent/$CGROUP_NAME")
    done
}

choose_v2_cgroup() {
    local own parent controller
    own=$(sed -n 's/^0:://p' "/proc/$$/cgroup")
    parent=/sys/fs/cgroup${own%/*}
    for controller in "${V2_CONTROLLERS[@]}"; do
        [[ " $(<"$parent/cgroup.subtree_control") " == *" $controller "* ]] ||
            die "nodes need the $controller controller; enable it in $parent/cgroup.subtree_control"
    done
    cgroups=("$parent/$CGROUP_NAME")
}

# exec_in_cgroups COMMAND... replaces the current subshell.
exec_in_cgroups() {
    local cgroup file
    if [[ -n $scope ]]; then
        exec systemd-run --quiet --collect --scope --unit "$scope" --slice-inherit \
            --property "Delegate=${V2_CONTROLLERS[*]}" -- "$@"
    fi
    for cgroup in "${cgroups[@]}"; do
        mkdir "$cgroup"
        for file in cpuset.cpus cpuset.mems; do # on v1, a new cpuset inherits nothing
            is_cgroup_v2 || [[ ! -f $cgroup/$file ]] || cat "$cgroup/../$file" >"$cgroup/$file"
        done
        echo "$BASHPID" >"$cgroup/cgroup.procs"
    done
    exec "$@"
}

# clean_up waits for the killed processes, because only an empty cgroup can be removed.
clean_up() {
    local cgroup deadline=$((SECONDS + 60))
    trap '' INT TERM
    jobs -pr | xargs -r kill -KILL
    while [[ -n $scope ]] && systemctl --quiet is-active "$scope" && ((SECONDS < deadline)); do
        sleep 0.1
    done
    for cgroup in "${cgroups[@]}"; do
        while [[ -d $cgroup ]] && ((SECONDS < deadline)); do
            find "$cgroup" -depth -type d -delete 2>/dev/null || sleep 0.1
        done
    done
}

mount_v1_cgroups() {
    local hierarchy
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for hierarchy in "${V1_HIERARCHIES[@]}"; do
        case $hierarchy in
            unified) mount --mkdir -t cgroup2 cgroup2 /sys/fs/cgroup/unified ;;
            *) mount --mkdir -t cgroup -o "${hierarchy/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$hierarchy" ;;
        esac
    done
}

# mount_v2_cgroups also leaves the root, so that it can delegate its controllers to nodes and pods.
mount_v2_cgroups() {
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir /sys/fs/cgroup/init
    echo $$ >/sys/fs/cgroup/init/cgroup.procs
    echo "${V2_CONTROLLERS[@]/#/+}" >/sys/fs/cgroup/cgroup.subtree_control
}

# Mounted afresh, each hierarchy has the namespace's own cgroup as its root.
replace_sysfs() {
    local mount_cgroups=mount_v1_cgroups
    ! is_cgroup_v2 || mount_cgroups=mount_v2_cgroups
    umount --recursive /sys
    mount -t sysfs sysfs /sys
    mount -o remount,bind,ro /sys
    "$mount_cgroups"
}

protect_sysctls() {
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
}

# The PID namespace comes last, because unshare forks for it, and would stay behind in the root cgroup.
case $1 in
    --in-cgroup-namespace)
        replace_sysfs
        exec unshare --pid --kill-child --mount-proc catatonit -- "$0" --in-pid-namespace "${@:2}"
        ;;
    --in-pid-namespace)
        protect_sysctls
        mount -t tmpfs tmpfs /run
        exec "${@:2}"
        ;;
esac

if ! is_cgroup_v2; then
    choose_v1_cgroups
elif [[ -d /run/systemd/system ]]; then
    scope=$CGROUP_NAME.scope # systemd enables a controller only while one of its units needs it
else
    choose_v2_cgroup
fi
trap clean_up EXIT
trap 'exit 130' INT TERM
exec_in_cgroups setpriv --pdeathsig KILL unshare --mount --ipc --uts --cgroup "$0" --in-cgroup-namespace "$@" &
wait $!
