#!/usr/bin/env bash
# Builds the Debian 12 system that run.sh boots, unless it is cached, and prints its directory. That
# holds the kernel, the initramfs, the disk image and, in root/, the image's files. Requires root.
set -euo pipefail
cd "$(dirname "$0")"

readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/vm
checksum=$(cat build.sh provision.sh | sha256sum)
readonly system=$cache/${checksum:0:12}

build_system() {
    local part=$system.part
    ../debootstrap.sh bookworm "$cache/bookworm"
    echo 'building the virtual machine (this takes a few minutes)'
    rm -rf "$part"
    mkdir "$part"
    cp -a "$cache/bookworm" "$part/root"
    if ! ../chroot.sh --private-tmp "$part/root" bash -c "$(<provision.sh)" >"$part/log" 2>&1; then
        tail -n 20 "$part/log"
        exit 1
    fi
    mv "$part"/root/boot/{vmlinuz,initramfs} "$part"
    mke2fs -q -t ext4 -O ^has_journal -d "$part/root" "$part/root.img" 8G >/dev/null
    mv "$part" "$system"
}

mkdir -p "$cache"
if [[ ! -d $system ]]; then
    exec 9<"$cache"
    flock 9
    [[ -d $system ]] || build_system >&2
fi
echo "$system"
