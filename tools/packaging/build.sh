#!/usr/bin/env bash
# Builds packages and archives in dist/. See CONTRIBUTING.md.
#
#   tools/packaging/build.sh deb        the Debian packages for this host
#   tools/packaging/build.sh composer   the Composer archives; requires only Git
#   tools/packaging/build.sh release    everything, with the daemon for each OS/ARCH in $PLATFORMS
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly NFPM_VERSION=2.48.0
readonly PLATFORMS=${PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}
readonly dist=$PWD/dist source=$PWD/tools/packaging
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

VERSION=$(<VERSION)
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s) # dates files and man pages
export VERSION SOURCE_DATE_EPOCH CGO_ENABLED=0

die() {
    printf 'build.sh: %s\n' "$1" >&2
    exit 1
}

require_git_checkout() {
    command -v git >/dev/null || die 'the source archives are built with "git archive"; install Git'
    git ls-files --error-unmatch VERSION >/dev/null ||
        die 'the source archives contain the files that Git tracks; build them in a checkout made with "git clone"'
}

# prepare_host sets $host, installs nfpm, and generates the files that all platforms share.
prepare_host() {
    command -v dpkg-query >/dev/null || die 'the package of the extension must be built on Debian or Ubuntu'
    host=linux/$(go env GOHOSTARCH)
    GOBIN=$work go install "github.com/goreleaser/nfpm/v2/cmd/nfpm@v$NFPM_VERSION"
    mkdir -p "$work"/share/{doc,man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    go run -trimpath -buildvcs=false ./sidecar/internal/cli/genman "$work/share/man/man1"
    gzip -9n "$work"/share/man/man1/*.1
    compile_daemon "$host"
    "$work/$host/coatcheck" completion bash >"$work/share/bash-completion/completions/coatcheck"
    "$work/$host/coatcheck" completion zsh >"$work/share/zsh/site-functions/_coatcheck"
    "$work/$host/coatcheck" completion fish >"$work/share/fish/vendor_completions.d/coatcheck.fish"
    # Help texts and log messages refer to these files.
    cp -r --no-preserve=mode docs "$work/share/doc/coatcheck"
    # The pages link to this file, one directory above their own.
    install -m 0644 php.ini.example "$work/share/doc/coatcheck/"
    find "$work/share/doc/coatcheck" -name '*.md' -exec sed -i 's|\.\./php\.ini\.example)|php.ini.example)|g' {} +
}

# compile_daemon OS/ARCH also collects the licenses, because the linked modules depend on the platform.
compile_daemon() {
    GOOS=${1%/*} GOARCH=${1#*/} go build -trimpath -buildvcs=false \
        -ldflags "-s -w -X github.com/coatcheck/coatcheck/sidecar/internal/cli.commit=$("$source/commit.sh")" \
        -o "$work/$1/coatcheck" ./sidecar/cmd/coatcheck
    GOOS=${1%/*} GOARCH=${1#*/} "$source/licenses.sh" >"$work/$1/copyright"
}

# stage_program OS/ARCH PREFIX installs the binary, its licenses, the documentation and the completions.
stage_program() {
    install -Dm 0755 "$work/$1/coatcheck" "$2/bin/coatcheck"
    cp -r "$work/share" "$2/"
    # Minimal Debian and Ubuntu systems discard every other file name in this directory.
    install -m 0644 "$work/$1/copyright" "$2/share/doc/coatcheck/copyright"
}

# stage_daemon OS/ARCH FORMAT TREE installs the daemon as a service.
stage_daemon() {
    local tree=$3
    stage_program "$1" "$tree/usr"
    # Any change to this file makes the next upgrade stop for everyone who has edited it.
    install -Dm 0644 "$source/coatcheck.toml" "$tree/etc/coatcheck/coatcheck.toml"
    if [[ $2 == deb ]]; then
        mv "$tree"/usr/share/zsh/{site-functions,vendor-completions}
    fi
    if [[ $2 == rpm || $2 == tar ]]; then
        install -Dm 0644 -t "$tree/usr/share/selinux/packages" tools/packaging/selinux/coatcheck.cil
    fi
    if [[ $2 != apk ]]; then
        install -Dm 0644 -t "$tree/usr/lib/systemd/system" tools/packaging/systemd/coatcheck{.service,.socket,-backup.service,{,-first}-backup.timer}
        install -Dm 0644 tools/packaging/systemd/coatcheck.sysusers "$tree/usr/lib/sysusers.d/coatcheck.conf"
        install -Dm 0644 tools/packaging/systemd/coatcheck.tmpfiles "$tree/usr/lib/tmpfiles.d/coatcheck.conf"
    fi
}

# run_nfpm NAME OS/ARCH FORMAT DIRECTORY packages DIRECTORY/tree with the scripts in
# DIRECTORY/FORMAT.
run_nfpm() {
    (cd "$4" && ARCH=${2#*/} "$work/nfpm" package --config "$source/$1.yaml" --packager "$3" --target "$dist")
}

# build_daemon_package OS/ARCH FORMAT
build_daemon_package() {
    local directory=$work/$1/$2
    stage_daemon "$1" "$2" "$directory/tree"
    cp -r "$source/$2" "$directory/"
    run_nfpm coatcheck "$1" "$2" "$directory"
}

# build_daemon_archive OS/ARCH builds an archive to extract in / on Linux, or in a prefix such as
# ~/.local on macOS, where the daemon is not installed as a service.
build_daemon_archive() {
    local tree=$work/$1/tar
    if [[ $1 == linux/* ]]; then
        stage_daemon "$1" tar "$tree"
    else
        stage_program "$1" "$tree"
    fi
    (cd "$tree" && tar --sort=name --owner=0 --group=0 --numeric-owner "--mtime=@$SOURCE_DATE_EPOCH" -c -- *) |
        gzip -9n >"$dist/coatcheck_${VERSION}_${1/\//_}.tar.gz"
}

# build_extension_package builds the extension for the host's PHP. The version names
# the distribution, so that the packages for several of them can be published together.
build_extension_package() {
    local directory=$work/extension script name flags=()
    # The distribution's hardening flags. As options, they make build.sh discard objects that lack them.
    for name in CFLAGS CPPFLAGS LDFLAGS; do
        flags+=("$name=$(dpkg-buildflags --get "$name")")
    done
    phpext-shim/build.sh "${flags[@]}"
    # shellcheck source=/dev/null
    DISTRIBUTION=$(. /etc/os-release && echo "$ID${VERSION_ID:-}")
    PHP_VERSION=$(php-config --version | cut -d . -f 1,2)
    PHP_API=phpapi-$(php-config --phpapi)
    export DISTRIBUTION PHP_VERSION PHP_API
    install -Ds -m 0644 -t "$directory/tree$(php-config --extension-dir)" phpext-shim/modules/coatcheck.so
    install -Dm 0644 LICENSE "$directory/tree/usr/share/doc/php-coatcheck/copyright"
    install -Dm 0644 php.ini.example "$directory/tree/usr/share/doc/php-coatcheck/examples/php.ini"
    install -Dm 0644 /dev/stdin "$directory/tree/etc/php/$PHP_VERSION/mods-available/coatcheck.ini" <<<'extension=coatcheck.so'
    mkdir "$directory/deb"
    for script in php-coatcheck.{postinst,prerm,postrm}; do
        sed "s/@PHP_VERSION@/$PHP_VERSION/g" "$source/deb/$script" >"$directory/deb/$script"
    done
    run_nfpm php-coatcheck "$host" deb "$directory"
}

# archive_sources DIRECTORY FILE [OPTION...] archives the tracked files as they are in the working
# tree, except those that .gitattributes marks export-ignore.
archive_sources() {
    local snapshot=HEAD
    git diff --quiet HEAD || snapshot=$(git stash create)
    git -C "$1" -c tar.umask=022 archive --output "$dist/$2" "$snapshot" "${@:3}"
}

# archive_composer_package DIRECTORY FILE [OPTION...] adds the version to composer.json, because an
# archive has no tag from which Composer could take it.
archive_composer_package() {
    awk -v version="$VERSION" '{ print } NR == 1 { printf "    \"version\": \"%s\",\n", version }' \
        "$1/composer.json" >"$work/composer.json"
    archive_sources "$@" --add-file "$work/composer.json" . ':!composer.json'
}

build_composer_archives() {
    local manifest directory
    for manifest in composer/*/composer.json; do
        directory=${manifest%/*}
        archive_composer_package "$directory" "coatcheck-${directory##*/}-$VERSION.zip"
    done
}

build_release() {
    local platform format
    for platform in $PLATFORMS; do
        compile_daemon "$platform"
        build_daemon_archive "$platform"
        [[ $platform == linux/* ]] || continue
        for format in deb rpm apk; do
            build_daemon_package "$platform" "$format"
        done
    done
    build_extension_package
    build_composer_archives
    # PIE prescribes the names of the archive and of its directory, and Helm those of the chart.
    archive_composer_package phpext-shim "php_coatcheck-$VERSION-src.tgz" --prefix "php_coatcheck-$VERSION-src/"
    archive_sources docker/helm/coatcheck "coatcheck-$VERSION.tgz" --prefix coatcheck/
    (cd "$dist" && sha256sum -- * >SHA256SUMS)
}

tools/packaging/version.sh --check
mkdir -p "$dist"
case ${1:-} in
    deb)
        rm -f "$dist"/{*.deb,SHA256SUMS}
        prepare_host
        build_daemon_package "$host" deb
        build_extension_package
        ;;
    composer)
        require_git_checkout
        rm -f "$dist"/{*.zip,SHA256SUMS}
        build_composer_archives
        ;;
    release)
        require_git_checkout
        rm -f "$dist"/*
        prepare_host
        build_release
        ;;
    *) die 'usage: tools/packaging/build.sh deb|composer|release' ;;
esac
ls -l "$dist"
