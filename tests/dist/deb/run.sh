#!/usr/bin/env bash
# Tests installation, upgrade, reboot and purge of the Debian packages on a clean system of the
# host's Debian release, with systemd, nginx and php-fpm, and runs the commands of the migration,
# encryption, backup and cluster guides there. Used by `make test SUITE=deb`. Requires root.
# COATCHECK_TEST_CLUSTER_ONLY=1 skips all but the last.
#
# The system boots under systemd-nspawn with a private network. Where that is unavailable, set
# COATCHECK_DEB_CHROOT=1 to run only the tests that do not need systemd, in a chroot. The base system
# is cached in $COATCHECK_DEB_ROOT (default ~/.cache/coatcheck/deb-RELEASE); each run uses an overlay.
set -euo pipefail
cd "$(dirname "$0")/../../.."

release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
readonly release cache=${COATCHECK_DEB_ROOT:-${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/deb-$release}
work=''

die() {
    printf 'test-deb: %s\n' "$1" >&2
    exit 1
}

# build_upgrade_packages DIRECTORY repacks the packages in dist/ with a higher version number.
build_upgrade_packages() {
    local package
    for package in dist/*.deb; do
        rm -rf "$work/unpacked"
        dpkg-deb -R "$package" "$work/unpacked"
        sed -i 's/^Version: .*/&.next/' "$work/unpacked/DEBIAN/control"
        dpkg-deb --root-owner-group -b "$work/unpacked" "$1" >/dev/null
    done
}

# boot PHASE [NSPAWN-OPTION...] boots the system, which runs that phase of guest.sh and powers off.
boot() {
    printf '%s\n' "$1" >"$work/root/test/phase"
    rm -f "$work/root/test/log"
    timeout 600 systemd-nspawn --quiet --boot --directory "$work/root" --private-network --register=no --keep-unit \
        --console=pipe "${@:2}" </dev/null >"$work/console" 2>&1 || true
    cat "$work/root/test/log"
    [[ -e $work/root/test/$1.passed ]] || {
        tail -n 20 "$work/console" >&2
        die "phase $1 failed"
    }
}

can_boot() {
    systemd-nspawn --quiet --directory "$work/root" --private-network --register=no --keep-unit /bin/true
}

# run_in_chroot runs tests/dist/deb/guest.sh without a booted system.
run_in_chroot() {
    printf 'chroot\n' >"$work/root/test/phase"
    tools/ci/chroot.sh --private-network "$work/root" /test/guest.sh
}

# test_cluster prepares a layer with the packages and a site, from which several hosts boot.
test_cluster() {
    local layer=$work/cluster
    mkdir -p "$layer"/{root,upper,overlay}
    mount -t overlay -o "lowerdir=$cache,upperdir=$layer/upper,workdir=$layer/overlay" overlay "$layer/root"
    cp -r "$work/root/test" "$layer/root/"
    echo site >"$layer/root/test/phase"
    systemd-nspawn --quiet --directory "$layer/root" --private-network --register=no --keep-unit --console=pipe /test/guest.sh </dev/null
    umount "$layer/root"
    unshare --net --mount tests/dist/deb/cluster.sh "$layer/upper:$cache" "$layer"
}

main() {
    local php
    ((EUID == 0)) || die 'must be run as root to create and boot a container'
    tools/dev/install.sh build deb
    make --no-print-directory deb
    php=$(php-config --version | cut -d . -f 1,2)
    work=$(mktemp -d)
    trap 'umount "$work"/{,cluster/}root 2>/dev/null || true; rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM
    tools/ci/debootstrap.sh "$release" "$cache" systemd-sysv dbus nginx-light "php$php-fpm" "php$php-cli" curl ca-certificates
    mkdir -p "$work"/{root,upper,overlay}
    mount -t overlay -o "lowerdir=$cache,upperdir=$work/upper,workdir=$work/overlay" overlay "$work/root"
    mkdir -p "$work"/root/test/{initial,upgrade}
    cp dist/*.deb "$work/root/test/initial/"
    build_upgrade_packages "$work/root/test/upgrade"
    cp -r tests/dist/{deb/guest.sh,print-code-block.sh} docs "$work/root/test/"
    cp tests/dist/deb/guest.service "$work/root/etc/systemd/system/coatcheck-test.service"
    # The guides name the PHP version of Debian 12, and tell readers to substitute theirs.
    sed -i "s/8\.2\b/$php/g" "$work"/root/test/{guest.sh,docs/*.md} \
        "$work/root/etc/systemd/system/coatcheck-test.service"
    chroot "$work/root" sh -c "apt-get update -qq && apt-get install -qq --download-only -y /test/initial/*.deb redis-server php$php-redis" \
        >"$work/apt.log" 2>&1 || die "apt-get: $(tail -n 5 "$work/apt.log")"
    chroot "$work/root" systemctl --quiet enable coatcheck-test.service
    if [[ -n ${COATCHECK_DEB_CHROOT:-} ]]; then
        run_in_chroot
        printf 'test-deb: passed, without the tests that need systemd\n'
        return
    fi
    can_boot || die 'systemd-nspawn cannot start a container; COATCHECK_DEB_CHROOT=1 skips the tests that need it'
    test_cluster
    [[ -z ${COATCHECK_TEST_CLUSTER_ONLY:-} ]] || return 0
    boot install
    tests/dist/check-licenses.sh "$work/root/usr/bin/coatcheck" "$work/root/usr/share/doc/coatcheck/copyright"
    boot reboot --drop-capability=CAP_SYS_NICE
    printf 'test-deb: passed\n'
}

main "$@"
