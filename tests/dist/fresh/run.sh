#!/usr/bin/env bash
# Follows the README's quick start on minimal Debian systems that have only Git, Make and sudo, as
# an unprivileged user. Used by `make test SUITE=fresh`.
#
#   tests/dist/fresh/run.sh [RELEASE...]      by default: bookworm trixie
#
# Requires root. Tests the committed state of the checkout.
set -euo pipefail
cd "$(dirname "$0")/../../.."

readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/fresh

die() {
    printf 'test-fresh: %s\n' "$1" >&2
    exit 1
}

# create_system RELEASE ROOT
create_system() {
    tools/ci/debootstrap.sh "$1" "$cache/$1" git make sudo
    cp -a "$cache/$1" "$2"
    chroot "$2" useradd --create-home --shell /bin/bash user
    echo 'user ALL=(ALL) NOPASSWD: ALL' >"$2/etc/sudoers.d/user"
    git clone --quiet --no-hardlinks . "$2/home/user/coatcheck"
    chroot "$2" chown -R user: /home/user
    # The guest reaches the network as the host does.
    cp -L /etc/hosts /etc/resolv.conf "$2/etc/"
    cp -L /etc/ssl/certs/ca-certificates.crt "$2/etc/host-certificates.crt"
}

# run_guest ROOT runs guest.sh with the PATH of an ordinary user.
run_guest() {
    tools/ci/chroot.sh --user user "$1" HOME=/home/user USER=user PATH=/usr/local/bin:/usr/bin:/bin \
        SSL_CERT_FILE=/etc/host-certificates.crt GOPROXY="$(go env GOPROXY)" \
        /home/user/coatcheck/tests/dist/fresh/guest.sh
}

((EUID == 0)) || die 'must be run as root to create and enter chroots'
(($# > 0)) || set -- bookworm trixie
tools/dev/install.sh matrix
mkdir -p "$cache"
work=$(mktemp -d "$cache/run.XXXXXX") # not in /tmp, which may be mounted nosuid
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT TERM
for release in "$@"; do
    start=$SECONDS
    create_system "$release" "$work/$release"
    run_guest "$work/$release" || die "the quick start failed on $release"
    printf 'test-fresh: %s passed after %d s\n' "$release" $((SECONDS - start))
done
