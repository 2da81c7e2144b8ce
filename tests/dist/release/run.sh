#!/usr/bin/env bash
# Inspects the artifacts that `make release` has written to dist/, then follows the framework guides
# with them. Used by `make test SUITE=release`. Requires root.
set -euo pipefail
cd "$(dirname "$0")/../../.."

version=$(<VERSION)
architecture=$(go env GOHOSTARCH)
machine=$(uname -m)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

die() {
    printf 'test-release: %s\n' "$1" >&2
    exit 1
}

assert_equal() { [[ $2 == "$3" ]] || die "$1: got \"$2\", want \"$3\""; }

assert_line() { grep -qxF -- "$2" "$1" || die "${1#"$work"/} has no line \"$2\""; }

check_checksums() (
    cd dist
    sha256sum --check --quiet SHA256SUMS
    assert_equal 'files without a checksum' "$(printf '%s\n' * | grep -vxFf <(cut -c 67- SHA256SUMS))" SHA256SUMS
)

# check_daemon FORMAT checks the files that were extracted to $work/FORMAT.
check_daemon() {
    local root=$work/$1 reported
    reported=$("$root/usr/bin/coatcheck" --version)
    assert_equal "$1: version" "${reported/-dirty/}" "coatcheck version $version (commit $(git rev-parse --short=12 HEAD))"
    assert_line "$root/etc/coatcheck/coatcheck.toml" 'socket_group = "coatcheck-clients"'
    diff -r --exclude copyright --exclude php.ini.example -I 'php.ini.example)' docs "$root/usr/share/doc/coatcheck"
    tests/dist/check-licenses.sh "$root/usr/bin/coatcheck" "$root/usr/share/doc/coatcheck/copyright"
    cmp php.ini.example "$root/usr/share/doc/coatcheck/php.ini.example"
    if [[ $1 == rpm || $1 == tar ]]; then
        cmp tools/packaging/selinux/coatcheck.cil "$root/usr/share/selinux/packages/coatcheck.cil"
    fi
    if [[ $1 == apk ]]; then
        [[ -x $root/etc/init.d/coatcheck && ! -e $root/usr/lib/systemd ]] || die 'apk: want an OpenRC service and no units'
    else
        assert_line "$root/usr/lib/systemd/system/coatcheck.socket" SocketGroup=coatcheck-clients
        assert_line "$root/usr/lib/sysusers.d/coatcheck.conf" 'g coatcheck-clients -'
        [[ ! -e $root/etc/init.d ]] || die "$1: contains the OpenRC service"
    fi
}

check_hardening() {
    local headers
    headers=$(readelf --wide --dyn-syms --segments "$1")
    [[ $headers == *__stack_chk_fail* ]] || die "$1: no stack protector"
    [[ $headers == *GNU_RELRO* ]] || die "$1: no read-only relocations"
}

check_packages() {
    local rpm=dist/coatcheck-$version-1.$machine.rpm
    mkdir "$work"/{tar,deb,rpm,apk}
    tar -xzf "dist/coatcheck_${version}_linux_$architecture.tar.gz" -C "$work/tar"
    check_daemon tar

    dpkg-deb --extract "dist/coatcheck_${version}_$architecture.deb" "$work/deb"
    check_daemon deb

    rpm --dbpath "$work/rpmdb" --checksig --quiet "$rpm"
    rpm2archive - <"$rpm" | tar -xz -C "$work/rpm"
    check_daemon rpm
    assert_equal 'rpm: configuration files' "$(rpm --dbpath "$work/rpmdb" -qp --configfiles "$rpm")" /etc/coatcheck/coatcheck.toml

    tar --warning=no-unknown-keyword -xzf "dist/coatcheck_${version}_$machine.apk" -C "$work/apk"
    check_daemon apk
    assert_line "$work/apk/.PKGINFO" "pkgver = $version"
    cmp "$work/apk/.pre-install" tools/packaging/apk/coatcheck.preinst

    dpkg-deb --extract dist/php-coatcheck_*.deb "$work/php-deb"
    check_hardening "$work/php-deb$(php-config --extension-dir)/coatcheck.so"
}

# check_archive_licenses includes the platforms whose binaries the host cannot run.
check_archive_licenses() {
    local archive prefix
    for archive in dist/coatcheck_*.tar.gz; do
        prefix=$work/${archive##*/}
        mkdir "$prefix"
        tar -xzf "$archive" -C "$prefix"
        [[ $archive != *_linux_* ]] || prefix+=/usr
        tests/dist/check-licenses.sh "$prefix/bin/coatcheck" "$prefix/share/doc/coatcheck/copyright"
    done
}

check_chart() {
    tar -xzf "dist/coatcheck-$version.tgz" -C "$work"
    diff -r docker/helm/coatcheck "$work/coatcheck"
}

((EUID == 0)) || die 'must be run as root to mount a private /run'
check_checksums
check_packages
check_archive_licenses
check_chart
CI=1 go test -tags release -exec 'unshare --mount' -count=1 -v -run '^TestFrameworkGuides$' ./tests/compat/apps
printf 'test-release: passed\n'
