#!/usr/bin/env bash
# Runs the Composer package suites and the .phpt suite against newer PHP and framework versions, in
# chroots of newer Debian releases. Used by `make test-matrix`.
#
#   tools/matrix/run.sh [RELEASE...]      releases: trixie sid
#
# The chroots (0.7 GB each) are cached in $COATCHECK_MATRIX, by default ~/.cache/coatcheck/matrix.
# $COATCHECK_MATRIX_SUITES selects a subset of the suites.
#
# Requires root. The suites run on a copy of the checkout, in private mount, PID and network
# namespaces.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly RELEASES=(trixie sid)
readonly SUITES=(client session-handler laravel symfony wordpress phpt)

# Test dependencies, as named in Debian trixie and later.
readonly PACKAGES=(
    php-cli php-cgi php-mbstring php-xml php-msgpack phpunit
    php-psr-simple-cache php-cache-integration-tests php-laravel-framework php-redis redis-server
    php-symfony-framework-bundle php-symfony-lock php-symfony-semaphore php-symfony-console
    composer # for Composer\InstalledVersions, which Symfony's container uses
    wordpress php mini-httpd # the last two keep WordPress from pulling in Apache
    php-dev libmsgpack-c-dev gcc libc6-dev make autoconf pkg-config
)

# Packages whose versions appear in the summary.
readonly REPORTED_PACKAGES=(php-laravel-framework php-symfony-cache phpunit)

cache=${COATCHECK_MATRIX:-${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/matrix}
work='' # temporary directory

die() {
    printf 'test-matrix: %s\n' "$1" >&2
    exit 1
}

log() { printf '=== %s\n' "$*"; }

prepare_host() {
    ((EUID == 0)) || die 'must be run as root to create and enter chroots'
    tools/install.sh build matrix
    make --no-print-directory build
}

# run_isolated COMMAND... runs COMMAND in private mount and PID namespaces.
run_isolated() { unshare --mount --propagation private --pid --fork --kill-child "$@"; }

# run_in_chroot [UNSHARE-OPTION...] -- RELEASE COMMAND... runs COMMAND in the release's chroot, with
# $work/RELEASE mounted at /coatcheck.
run_in_chroot() {
    local -a options=()
    while [[ $1 != -- ]]; do
        options+=("$1")
        shift
    done
    local root=$2
    shift 2
    # shellcheck disable=SC2016 # expanded by the inner shell
    run_isolated "${options[@]}" bash -euc '
        root=$1 checkout=$2
        shift 2
        ip link set lo up
        mount -t proc proc "$root/proc"
        mount -t tmpfs -o mode=1777 tmpfs "$root/tmp"
        mount --bind "$checkout" "$root/coatcheck"
        exec chroot "$root" env -i HOME=/root LANG=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
            DEBIAN_FRONTEND=noninteractive CI=1 "$@"
    ' bash "$cache/$root" "$work/$root" "$@" </dev/null
}

# prepare_chroot RELEASE creates the chroot and installs PACKAGES, unless it is up to date.
prepare_chroot() {
    local root=$1 log=$work/$1.log
    mkdir -p "$work/$root"
    [[ $(cat "$cache/$root.packages" 2>/dev/null) != "${PACKAGES[*]}" ]] || return 0
    tools/debootstrap.sh "$root" "$cache/$root"
    mkdir -p "$cache/$root/coatcheck"
    log "$root: apt-get install"
    run_in_chroot -- "$root" sh -c 'apt-get update && apt-get install -y --no-install-recommends "$@" && apt-get clean' \
        sh "${PACKAGES[@]}" >"$log" 2>&1 || die "apt-get install failed in the $root chroot: $(tail -n 20 "$log")"
    printf '%s\n' "${PACKAGES[*]}" >"$cache/$root.packages"
}

# print_versions RELEASE prints the release name and the versions of PHP and REPORTED_PACKAGES.
print_versions() {
    # shellcheck disable=SC2016 # dpkg-query expands ${Version}, not the shell
    run_in_chroot -- "$1" sh -c 'php -r "echo PHP_VERSION, PHP_EOL;"; dpkg-query -W -f "\${Version}\n" "$@"' sh "${REPORTED_PACKAGES[@]}" |
        sed 's/[+~-].*//' | paste -s | sed "s/^/$1\t/"
}

# copy_checkout DIRECTORY copies the daemon binary and all files that git does not ignore.
copy_checkout() {
    git ls-files -z --cached --others --exclude-standard |
        tar --null --ignore-failed-read -T - -c 2>/dev/null | tar -x -C "$1"
    mkdir "$1/bin"
    cp bin/coatcheck "$1/bin/"
}

main() {
    prepare_host
    local -a releases=("$@") suites
    (($# > 0)) || releases=("${RELEASES[@]}")
    read -ra suites <<<"${COATCHECK_MATRIX_SUITES:-${SUITES[*]}}"
    mkdir -p "$cache"
    work=$(mktemp -d "${TMPDIR:-/tmp}/coatcheck-matrix.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM

    local root failed=''
    for root in "${releases[@]}"; do
        [[ " ${RELEASES[*]} " == *" $root "* ]] || die "unknown release: $root (available: ${RELEASES[*]})"
        (flock 9 && prepare_chroot "$root") 9>"$cache/lock" # concurrent runs share the cache
        print_versions "$root" >>"$work/versions"
    done
    for root in "${releases[@]}"; do
        log "$root: running the suites"
        copy_checkout "$work/$root"
        run_in_chroot --net -- "$root" /coatcheck/tools/matrix/guest.sh /coatcheck/results "${suites[@]}" || failed=yes
        [[ -s $work/$root/results ]] || die "no suite ran in the $root chroot"
        sed "s/^/$root\t/" "$work/$root/results" >>"$work/results"
    done

    { printf '\nrelease\tPHP\tLaravel\tSymfony\tPHPUnit\n' && cat "$work/versions"; } | expand -t 12
    { printf '\nrelease\tsuite\tmode\tresult\ttests\tskipped\tseconds\n' && cat "$work/results"; } | expand -t 16
    [[ -z $failed ]] || die 'a suite failed, or ran no test'
}

main "$@"
