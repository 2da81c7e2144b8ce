#!/usr/bin/env bash
# Runs a command in a root file system, with a clean environment and in private mount and PID
# namespaces, so that no mount or process outlives it. Requires root.
#
#   tools/ci/chroot.sh [OPTION...] ROOT [NAME=VALUE...] COMMAND...
#
#   --bind SOURCE TARGET   mount a directory of the host at TARGET
#   --private-network      provide only a loopback interface
#   --private-tmp          mount an empty /tmp
#   --user USER            run as USER of the chroot
set -euo pipefail

if (($$ != 1)); then
    exec unshare --mount --propagation private --pid --fork --kill-child "$0" "$@" </dev/null
fi

bind_source='' bind_target='' private_network='' private_tmp='' user=root
while [[ $1 == --* ]]; do
    case $1 in
        --bind)
            bind_source=$2 bind_target=$3
            shift 2
            ;;
        --private-network) private_network=1 ;;
        --private-tmp) private_tmp=1 ;;
        --user)
            user=$2
            shift
            ;;
        *)
            printf 'chroot.sh: unknown option %s\n' "$1" >&2
            exit 2
            ;;
    esac
    shift
done
root=$1
shift

mount --bind "$root" "$root" # tests can create mount namespaces only if / is a mount point
mount -t proc proc "$root/proc"
mount --rbind /sys "$root/sys"
mount --rbind /dev "$root/dev"
[[ -z $private_tmp ]] || mount -t tmpfs -o mode=1777 tmpfs "$root/tmp"
[[ -z $bind_source ]] || mount --bind -o X-mount.mkdir "$bind_source" "$root$bind_target"

command=(chroot --userspec "$user:$user" "$root" env -i HOME=/root
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@")
if [[ -n $private_network ]]; then
    command=(unshare --net sh -ec 'ip link set lo up; exec "$@"' sh "${command[@]}")
fi
"${command[@]}"
exit # keeps this shell as PID 1, to reap orphans
