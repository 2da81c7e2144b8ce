#!/usr/bin/env bash
# Installs the dependencies for building, running, testing and benchmarking coatcheck.
#
#   tools/install.sh GROUP...      groups: build run test lint fmt apps bench docker kubernetes matrix deb
#
# On Debian 12, missing packages are installed with apt, as root or through sudo. On other systems
# they are only reported. Go must already be installed.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly GOLANGCI_LINT_VERSION=2.12.2
readonly KUBERNETES_VERSION=1.34.3 HELM_VERSION=4.2.0 ETCD_VERSION=3.4.16
readonly GROUP_NAMES='build run test lint fmt apps bench docker kubernetes matrix deb'

# Columns: group, Debian 12 package, probe for other systems, description. A probe is a header path,
# a command name, or `-` if the dependency cannot be detected.
readonly DEPENDENCIES='
build  ca-certificates    -                       root certificates, to download Go modules
build  gcc                cc                      a C compiler
build  libc6-dev          /usr/include/stdio.h    the C library headers
build  make               make                    make
build  autoconf           autoconf                autoconf (phpize runs it)
build  pkg-config         pkg-config              pkg-config
build  php8.2-cli         php                     PHP 8.1 to 8.5, command line
build  php8.2-dev         phpize                  the PHP development files (phpize, php-config)
build  libmsgpack-dev     /usr/include/msgpack.h  msgpack-c with its headers
run    php8.2-fpm         php-fpm                 php-fpm for the same PHP version
test   php8.2-fpm         php-fpm                 php-fpm for the same PHP version
test   valgrind           valgrind                valgrind
test   libc6-dbg          -                       debug symbols of the C library, for valgrind
lint   shellcheck         shellcheck              shellcheck
lint   clang-format       clang-format            clang-format 14
lint   cppcheck           cppcheck                cppcheck
lint   php-codesniffer    phpcs                   PHP_CodeSniffer
lint   php-parser         php-parse               PHP-Parser, for gen_stub.php
fmt    shfmt              shfmt                   shfmt
test   nginx              nginx                   nginx, for the gate tests
test   caddy              caddy                   Caddy, for the gate tests
test   redis-server       redis-server            Redis 7, the reference for differential tests
test   redis-tools        redis-cli               the Redis CLI
test   php-redis          -                       the PHP extension redis
test   memcached          memcached               memcached, to import its sessions
test   php-memcached      -                       the PHP extension memcached
test   php-illuminate-cache      -                Laravel Cache, for its Redis store and lock
test   php-illuminate-redis      -                Laravel Redis
test   php-illuminate-container  -                Laravel Container
test   php-laravel-framework    -                Laravel 8
test   php8.2-cgi         php-cgi                 php-cgi for the same PHP version
test   phpunit            phpunit                 PHPUnit 9.6
test   composer           composer                Composer, to validate composer.json
test   php-msgpack        -                       the PHP extension msgpack
test   php-psr-simple-cache       -               the PSR-16 interfaces
test   php-cache-integration-tests  -             the PSR-6 and PSR-16 conformance tests
test   php-symfony-framework-bundle  -            Symfony FrameworkBundle
test   php-symfony-lock       -                  Symfony Lock
test   php-symfony-semaphore  -                  Symfony Semaphore
test   php-symfony-console    -                  Symfony Console
test   wordpress          -                       WordPress 6.1, for its object cache
test   php8.2             -                       keeps WordPress from pulling in mod_php
test   mini-httpd         -                       keeps WordPress from pulling in Apache; never started
test   wordpress-theme-twentytwentythree  -       the default WordPress theme
test   mariadb-server-core  mariadbd              the MariaDB server, without a service
test   php-mysql          -                       the PHP extension mysqli
test   chromium           chromium                Chromium, for the status page
test   prometheus         promtool                promtool from Prometheus, to test the alerts; never started
test   iproute2           ip                      iproute2, for network namespaces
test   iptables           iptables                iptables, to create network partitions
test   strace             strace                  strace, to inject fsync latency
test   util-linux         nsenter                 util-linux
apps   nginx              nginx                   nginx
apps   mariadb-server-core  mariadbd              the MariaDB server, without a service
apps   mariadb-client     mariadb                 the MariaDB client
apps   php-mysql          -                       the PHP extensions mysqli and pdo_mysql
apps   dbconfig-no-thanks  -                      stops the applications from creating system databases
apps   phpmyadmin         -                       phpMyAdmin 5.2, as packaged by Debian
apps   adminer            -                       Adminer 4.8, as packaged by Debian
apps   postfixadmin       -                       PostfixAdmin 3.3, as packaged by Debian
bench  php8.2-fpm         php-fpm                 php-fpm for the same PHP version
bench  php-redis          -                       the PHP extension redis
bench  php-memcached      -                       the PHP extension memcached
bench  php-apcu           -                       the PHP extension apcu
bench  redis-server       redis-server            Redis 7
bench  redis-tools        redis-benchmark         redis-benchmark
bench  memcached          memcached               memcached
docker docker.io          docker                  a Docker engine
docker docker-compose     docker-compose          docker-compose
docker curl               curl                    curl
docker debootstrap        debootstrap             debootstrap
docker iproute2           ip                      iproute2
docker util-linux         nsenter                 util-linux
kubernetes iproute2       ip                      iproute2
kubernetes util-linux     unshare                 util-linux
matrix debootstrap        debootstrap             debootstrap
matrix iproute2           ip                      iproute2
matrix util-linux         unshare                 util-linux
deb    debootstrap        debootstrap             debootstrap
deb    systemd-container  systemd-nspawn          systemd-nspawn
'

die() {
    printf 'install.sh: %s\n' "$1" >&2
    exit 1
}

# list_dependencies GROUP... prints the rows of DEPENDENCIES in the given groups.
list_dependencies() {
    local group
    for group in "$@"; do
        awk -v group="$group" '$1 == group { found = 1; print } END { exit !found }' <<<"$DEPENDENCIES" ||
            die "unknown group: $group (available: $GROUP_NAMES)"
    done
}

require_go() {
    local version
    command -v go >/dev/null || die "Go 1.26 or later is required, but 'go' is not on PATH. See https://go.dev/doc/install."
    version=$(GOTOOLCHAIN=local go env GOVERSION)
    [[ $(printf '%s\n' go1.26 "$version" | sort -V | head -n 1) == go1.26 ]] ||
        die "Go 1.26 or later is required, found $version. See https://go.dev/doc/install."
}

is_debian_12() {
    [[ -r /etc/os-release ]] || return 1
    # shellcheck source=/dev/null
    (. /etc/os-release && [[ ${ID:-} == debian && ${VERSION_ID:-} == 12 ]])
}

# list_missing_packages PACKAGE... prints the packages that are not installed.
list_missing_packages() {
    local package
    for package in "$@"; do
        [[ $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || printf '%s\n' "$package"
    done
}

# forbid_service_starts [sudo] keeps packages from starting services until this script exits. The
# tests run their own servers. An existing policy belongs to the administrator and is left alone.
forbid_service_starts() {
    local policy=/usr/sbin/policy-rc.d
    [[ -e $policy || -L $policy ]] && return
    # shellcheck disable=SC2064 # the arguments are gone when the trap runs
    trap "$* rm -f $policy" EXIT
    printf '#!/bin/sh\nexit 101\n' | "$@" tee "$policy" >/dev/null
    "$@" chmod 755 "$policy"
}

apt_install() {
    local -a root=()
    if ((EUID != 0)); then
        command -v sudo >/dev/null || die "cannot install missing packages without root or sudo. Run as root: apt-get install $*"
        root=(sudo)
    fi
    forbid_service_starts "${root[@]}"
    local log
    log=$(mktemp)
    local -a install=("${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends "$@")
    printf 'install.sh: installing %s\n' "$*"
    # Updating the package lists is slow, so do it only if they turn out to be missing or stale.
    if ! "${install[@]}" </dev/null >"$log" 2>&1; then
        "${root[@]}" apt-get update -qq </dev/null || die 'apt-get could not fetch the package lists'
        "${install[@]}" </dev/null >"$log" 2>&1 || {
            tail -n 20 "$log" >&2
            rm -f "$log"
            die "apt-get could not install: $*"
        }
    fi
    rm -f "$log"
}

# is_present PROBE succeeds if the program or header is installed.
is_present() {
    case $1 in
        -) return 0 ;;
        /usr/include/*) printf '#include <%s>\n' "${1#/usr/include/}" | cc -E - >/dev/null 2>&1 ;;
        php-fpm) compgen -c php-fpm >/dev/null || compgen -G '/usr/sbin/php-fpm*' >/dev/null ;;
        *) command -v "$1" >/dev/null ;;
    esac
}

report_missing_dependencies() {
    local probe description complete=1
    while read -r _ _ probe description; do
        is_present "$probe" && continue
        ((complete)) && printf 'install.sh: automatic installation requires Debian 12. Please install:\n' >&2
        complete=0
        printf '  * %s (looked for: %s)\n' "$description" "$probe" >&2
    done
    ((complete)) || die "install the dependencies above and retry"
}

# install_golangci_lint links bin/golangci-lint to the pinned version, which is cached outside the
# checkout.
install_golangci_lint() {
    local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/golangci-lint-$GOLANGCI_LINT_VERSION
    if [[ ! -x $prefix/bin/golangci-lint ]]; then
        printf 'install.sh: installing golangci-lint %s\n' "$GOLANGCI_LINT_VERSION"
        if command -v micromamba >/dev/null; then
            # --no-deps: the linter must use the Go toolchain on PATH, not conda's.
            micromamba create --quiet --yes --no-deps --prefix "$prefix" --channel conda-forge \
                "golangci-lint==$GOLANGCI_LINT_VERSION"
        else
            GOBIN=$prefix/bin go install \
                "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$GOLANGCI_LINT_VERSION"
        fi
    fi
    mkdir -p bin
    ln -sf "$prefix/bin/golangci-lint" bin/golangci-lint
}

# install_kubernetes links bin/kubernetes to a directory with Helm, etcd and the Kubernetes control
# plane, none of which Debian 12 packages in a suitable version.
install_kubernetes() {
    local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/kubernetes-$KUBERNETES_VERSION-$HELM_VERSION-$ETCD_VERSION
    if [[ ! -x $prefix/bin/kube-apiserver ]]; then
        command -v micromamba >/dev/null || die "micromamba is required to install Kubernetes, but is not on PATH"
        printf 'install.sh: installing Kubernetes %s\n' "$KUBERNETES_VERSION"
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge \
            "kubernetes-server==$KUBERNETES_VERSION" "kubernetes-helm==$HELM_VERSION" "etcd==$ETCD_VERSION"
    fi
    mkdir -p bin
    ln -sfn "$prefix/bin" bin/kubernetes
}

install_missing_packages() {
    local -a packages missing
    mapfile -t packages < <(awk '{ print $2 }' | sort -u)
    mapfile -t missing < <(list_missing_packages "${packages[@]}")
    ((${#missing[@]} == 0)) || apt_install "${missing[@]}"
}

main() {
    (($# > 0)) || die "usage: tools/install.sh GROUP... (groups: $GROUP_NAMES)"
    require_go
    local dependencies
    dependencies=$(list_dependencies "$@")
    if is_debian_12; then
        install_missing_packages <<<"$dependencies"
    else
        report_missing_dependencies <<<"$dependencies"
    fi
    if [[ " $* " == *' lint '* ]]; then
        install_golangci_lint
    fi
    if [[ " $* " == *' kubernetes '* ]]; then
        install_kubernetes
    fi
}

main "$@"
