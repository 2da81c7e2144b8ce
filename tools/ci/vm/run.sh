#!/usr/bin/env bash
# Runs a command as root in an emulated Debian 12 machine with systemd and cgroup v2, prints its output,
# and exits with its status. Requires root and an amd64 host, but no hardware virtualization.
#
#   tools/ci/vm/run.sh [--selinux] DIRECTORY COMMAND...
#
#   --selinux   enable SELinux, in permissive mode until the command runs `setenforce 1`
#
# The command starts in /test, which is a copy of DIRECTORY. The machine has no network, and its writes
# are discarded, so several can run at once.
set -euo pipefail

# The guest's clock runs slower by this factor, so that emulation on a busy host causes no timeouts.
readonly CLOCK_SLOWDOWN=4

security=none
if [[ $1 == --selinux ]]; then
    security=selinux
    shift
fi
system=$("$(dirname "$0")/build.sh")
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

cp -a "$1/." "$work/test"
printf '%q ' "${@:2}" >"$work/test/.command"
mke2fs -q -t ext4 -O ^has_journal -d "$work/test" "$work/test.img" 4G >/dev/null

tsc_khz=$(awk -v factor="$CLOCK_SLOWDOWN" '/^cpu MHz/ { printf "%d", $4 * 1000 * factor; exit }' /proc/cpuinfo)
kernel_options=(
    console=ttyS0 quiet panic=-1 systemd.unit=guest.service "security=$security"
    tsc=reliable "tsc_early_khz=$tsc_khz" no_timer_check
    mitigations=off norandmaps cryptomgr.notests # these make emulation faster
    sysctl.kernel.printk_ratelimit=0             # keeps all of SELinux's denials in dmesg
)
TMPDIR=$work timeout --foreground 1h qemu-system-x86_64 -accel tcg -cpu Westmere,+rdrand -m 2048 \
    -nodefaults -display none -no-reboot \
    -kernel "$system/vmlinuz" -initrd "$system/initramfs" -append "${kernel_options[*]}" \
    -drive "file=$system/root.img,format=raw,if=virtio,snapshot=on" \
    -drive "file=$work/test.img,format=raw,if=virtio,cache=unsafe" \
    -serial "file:$work/console" -serial stdio -serial "file:$work/status" </dev/null &
if ! wait $! || [[ ! -s $work/status ]]; then
    echo "the virtual machine stopped before $2 had finished; its console ends with:" >&2
    tail -n 30 "$work/console" >&2
    exit 1
fi
exit "$(<"$work/status")"
