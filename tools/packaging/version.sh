#!/usr/bin/env bash
# Copies the version from VERSION into the sources that are built or installed without the rest of
# the repository. With --check, only reports the copies that differ.
#
#   tools/packaging/version.sh [--check]
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly NUMBER='[0-9]+\.[0-9]+\.[0-9]+'

# Columns: file, and the text that precedes the version on its line.
readonly COPIES="\
sidecar/internal/cli/commands.go                   var Version = \"
phpext-shim/php_coatcheck.h                        #define PHP_COATCHECK_VERSION \"
composer/client/src/Transport/StreamTransport.php  'coatcheck-client/
composer/wordpress/coatcheck.php                   \\* Version:
docker/helm/coatcheck/Chart.yaml                   ^version:
docker/helm/coatcheck/Chart.yaml                   ^appVersion:"

die() {
    printf 'version.sh: %s\n' "$1" >&2
    exit 1
}

version=$(<VERSION)
[[ $version =~ ^$NUMBER$ ]] || die "VERSION contains \"$version\"; use the form MAJOR.MINOR.PATCH"
while read -r file prefix; do
    grep -Eq "$prefix *$NUMBER" "$file" || die "$file has no version after $prefix; update COPIES"
    updated=$(sed -E "s|($prefix *)$NUMBER|\\1$version|" "$file")
    [[ $updated != "$(<"$file")" ]] || continue
    [[ ${1:-} != --check ]] || die "$file does not have version $version; run tools/packaging/version.sh"
    printf '%s\n' "$updated" >"$file"
done <<<"$COPIES"
