#!/usr/bin/env bash
# Runs the arm64 daemon and extension under qemu-user-static, with PHP from Debian's arm64 packages. Used
# by `make test SUITE=arm64`. Requires root. The system is cached in ~/.cache/coatcheck/arm64-RELEASE.
#
# The emulator has the host's memory ordering, so it cannot find a missing barrier.
set -euo pipefail
cd "$(dirname "$0")/../../.."

release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
readonly release root=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/arm64-$release

if ((EUID != 0)); then
    echo 'test-arm64: must be run as root to create a chroot' >&2
    exit 1
fi

work=$(mktemp -d)
readonly work binfmt=$work/binfmt
has_registered=false

clean_up() {
    ! $has_registered || echo -1 >"$binfmt/qemu-aarch64"
    ! mountpoint -q "$binfmt" || umount "$binfmt"
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# Debian's package leaves this to systemd, which a container may lack.
register_emulator() {
    mount -t binfmt_misc -o X-mount.mkdir binfmt_misc "$binfmt"
    [[ ! -e $binfmt/qemu-aarch64 ]] || return 0
    cat /usr/lib/binfmt.d/qemu-aarch64.conf >"$binfmt/register"
    has_registered=true
}

register_emulator
DEBIAN_ARCH=arm64 tools/ci/debootstrap.sh "$release" "$root" php-cli php-cgi php-dev gcc make procps
CGO_ENABLED=0 GOARCH=arm64 go build -trimpath -buildvcs=false -o "$root/usr/local/bin/coatcheck" ./sidecar/cmd/coatcheck
CGO_ENABLED=0 GOARCH=arm64 go test -short -exec qemu-aarch64-static ./sidecar/internal/store/... # casts depend on alignment
tools/ci/chroot.sh --private-network --private-tmp --bind "$PWD" /coatcheck "$root" /coatcheck/tests/dist/arm64/guest.sh
echo 'test-arm64: passed'
