#!/usr/bin/env bash
# Follows the README's quick start on minimal Debian systems that have only Git, Make and sudo, as
# an unprivileged user. Used by `make test SUITE=fresh`.
#
#   tests/dist/fresh/run.sh [--root] [RELEASE...]      by default: bookworm trixie
#
# With --root, as in .ci/run, the systems have no sudo, and root runs only `make test`, which may skip
# no test. COATCHECK_TEST_SUITE selects other suites.
#
# Requires root. Tests the committed state of the checkout.
set -euo pipefail
cd "$(dirname "$0")/../../.."

readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/fresh
PATH=$PWD/bin/toolchain:$PATH # see the Makefile

die() {
    printf 'test-fresh: %s\n' "$1" >&2
    exit 1
}

# create_system RELEASE ROOT PACKAGE... puts a clone of the checkout at /coatcheck.
create_system() {
    local release=$1 root=$2 base
    shift 2
    base=$cache/$release$(printf -- '-%s' "$@")
    tools/ci/debootstrap.sh "$release" "$base" "$@" || die "cannot build a minimal $release system; see the output above"
    cp -a "$base" "$root"
    git clone --quiet --no-hardlinks . "$root/coatcheck"
    # The guest reaches the network as the host does.
    cp -L /etc/hosts /etc/resolv.conf "$root/etc/"
    cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/host-certificates.crt"
}

# test_as_user RELEASE ROOT runs guest.sh with the PATH of an ordinary user.
test_as_user() {
    create_system "$1" "$2" git make sudo
    chroot "$2" useradd --create-home --shell /bin/bash user
    echo 'user ALL=(ALL) NOPASSWD: ALL' >"$2/etc/sudoers.d/user"
    chroot "$2" chown -R user: /coatcheck
    tools/ci/chroot.sh --user user "$2" "${network[@]}" HOME=/home/user USER=user PATH=/usr/local/bin:/usr/bin:/bin \
        /coatcheck/tests/dist/fresh/guest.sh || die "the quick start failed on $1"
}

# test_as_root RELEASE ROOT
test_as_root() {
    create_system "$1" "$2" git make
    tools/ci/chroot.sh "$2" "${network[@]}" CI=1 make -C /coatcheck test SUITE="${COATCHECK_TEST_SUITE:-}" ||
        die "make test failed on $1"
}

test_system=test_as_user
if [[ ${1:-} == --root ]]; then
    test_system=test_as_root
    shift
fi
(($# > 0)) || set -- bookworm trixie

((EUID == 0)) || die 'must be run as root to create and enter chroots'
unshare --mount --pid --fork true || die 'cannot create the namespaces for a chroot; a container must be privileged'
tools/dev/install.sh matrix
network=(SSL_CERT_FILE=/etc/host-certificates.crt GOPROXY="$(go env GOPROXY)")
mkdir -p "$cache"
work=$(mktemp -d "$cache/run.XXXXXX") # not in /tmp, which may be mounted nosuid
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT TERM
for release in "$@"; do
    start=$SECONDS
    "$test_system" "$release" "$work/$release"
    printf 'test-fresh: %s passed after %d s\n' "$release" $((SECONDS - start))
done
