#!/usr/bin/env bash
# Makes the Debian packages of the daemon and of the PHP extension in dist/. With --release also the
# daemon's package for the other processor, archives for other systems, and checksums.
#
#   VERSION=v1.2.3 tools/deb/build.sh [--release]
set -euo pipefail
cd "$(dirname "$0")/../.."

version=${VERSION:?the version to build, as git describe prints it}
readonly dist=$PWD/dist source=$PWD/tools/deb
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s) # so that equal sources give equal packages
export SOURCE_DATE_EPOCH

# package_version prints the version as dpkg compares it: 1.2.3, 1.2.3+4.gabcdef0 for the fourth
# commit after it, and 0.0.0+DATE.abcdef0 without a tag.
package_version() {
    if [[ $version =~ ^v?([0-9]+\..*)$ ]]; then
        sed -E 's/-([0-9]+)-g/+\1.g/; s/-dirty$/+dirty/; s/-/~/g' <<<"${BASH_REMATCH[1]}"
    else
        printf '0.0.0+%s.%s\n' "$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)" "${version//-/.}"
    fi
}

# daemon_tree ARCHITECTURE lays out the files of the daemon as they are installed.
daemon_tree() {
    local tree=$work/coatcheck-$1/tree
    install -d "$tree"/usr/share/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    CGO_ENABLED=0 GOARCH=$1 go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$version" \
        -o "$tree/usr/bin/coatcheck" ./sidecar/cmd/coatcheck
    go run -tags man ./sidecar/cmd/coatcheck "$tree/usr/share/man/man1"
    gzip -9n "$tree"/usr/share/man/man1/*.1
    go run ./sidecar/cmd/coatcheck completion bash >"$tree/usr/share/bash-completion/completions/coatcheck"
    go run ./sidecar/cmd/coatcheck completion zsh >"$tree/usr/share/zsh/vendor-completions/_coatcheck"
    go run ./sidecar/cmd/coatcheck completion fish >"$tree/usr/share/fish/vendor_completions.d/coatcheck.fish"
    install -Dm 0644 -t "$tree/lib/systemd/system" tools/systemd/coatcheck.{service,socket}
    install -Dm 0644 tools/systemd/coatcheck.sysusers "$tree/usr/lib/sysusers.d/coatcheck.conf"
    install -Dm 0644 tools/systemd/coatcheck.tmpfiles "$tree/usr/lib/tmpfiles.d/coatcheck.conf"
    install -Dm 0644 LICENSE "$tree/usr/share/doc/coatcheck/copyright"
    install -d "$tree/etc/coatcheck"
    tools/deb/config.sh >"$tree/etc/coatcheck/coatcheck.toml"
    chmod -R u=rwX,go=rX "$tree"
}

# extension_tree lays out the files of the extension for the PHP of this machine, whose version,
# interface and libraries go into the package's dependencies.
extension_tree() {
    local directory
    phpext-shim/build.sh
    PHP_VERSION=$(php-config --version | cut -d . -f 1,2)
    PHP_API=phpapi-$(php-config --phpapi)
    MSGPACK=$(ldd phpext-shim/modules/coatcheck.so | awk '/msgpack/ { print $3 }' | xargs -r readlink -f |
        xargs -r dpkg-query -S | cut -d : -f 1)
    : "${MSGPACK:?the package of the MessagePack library was not found}"
    export PHP_VERSION PHP_API MSGPACK
    directory=$work/php-coatcheck/tree
    install -Ds -m 0644 -t "$directory$(php-config --extension-dir)" phpext-shim/modules/coatcheck.so
    install -Dm 0644 LICENSE "$directory/usr/share/doc/php-coatcheck/copyright"
    install -Dm 0644 php.ini.example "$directory/usr/share/doc/php-coatcheck/examples/php.ini"
    install -Dm 0644 /dev/stdin "$directory/etc/php/$PHP_VERSION/mods-available/coatcheck.ini" <<<'extension=coatcheck.so'
}

# pack NAME DIRECTORY makes the package NAME of a directory with its tree.
pack() {
    local script
    for script in postinst prerm postrm; do
        sed "s/@PHP_VERSION@/${PHP_VERSION:-}/g" "$source/$1.$script" >"$2/$script"
    done
    (cd "$2" && "$work/nfpm" package --packager deb --config "$source/$1.yaml" --target "$dist")
}

# archive ARCHITECTURE packs the daemon's files for systems without apt. It has no /lib, which tar
# would unpack in place of a link to /usr/lib.
archive() {
    tar -C "$work/coatcheck-$1/tree" --transform='s|^\./lib|./usr/lib|' --sort=name --owner=0 --group=0 --numeric-owner "--mtime=@$SOURCE_DATE_EPOCH" -c . |
        gzip -9n >"$dist/coatcheck_${PACKAGE_VERSION}_linux_$1.tar.gz"
}

PACKAGE_VERSION=$(package_version)
export PACKAGE_VERSION ARCH
host=$(go env GOHOSTARCH)
architectures=("$host")
[[ ${1:-} != --release ]] || architectures=(amd64 arm64)

rm -rf "$dist"
mkdir -p "$dist"
go build -modfile=tools/tools.mod -o "$work/nfpm" github.com/goreleaser/nfpm/v2/cmd/nfpm
for ARCH in "${architectures[@]}"; do
    daemon_tree "$ARCH"
    pack coatcheck "$work/coatcheck-$ARCH"
    [[ ${1:-} != --release ]] || archive "$ARCH"
done
ARCH=$host
extension_tree
pack php-coatcheck "$work/php-coatcheck"
[[ ${1:-} != --release ]] || (cd "$dist" && sha256sum -- * >SHA256SUMS)
ls -l "$dist"
