#!/usr/bin/env bash
# Checks that a copyright file has the license of every module that a binary says it contains.
#
#   tests/dist/check-licenses.sh BINARY COPYRIGHT-FILE
set -euo pipefail
export LC_ALL=C

readonly copyright=$2
text=$(<"$copyright")
modules=$(go version -m "$1" | awk '$1 == "dep" { print $2 "@" $3 }')
cd "$(dirname "$0")/../.."

die() {
    printf 'check-licenses: %s\n' "$1" >&2
    exit 1
}

assert_contains_file() { [[ $text == *"$(<"$1")"* ]] || die "$copyright lacks the text of $1"; }

[[ -n $modules ]] || die "$1 lists no modules"
assert_contains_file LICENSE
[[ $text == *'The Go runtime and standard library'* ]] || die "$copyright does not name Go"
shopt -s nullglob
for module in $modules; do
    [[ $text == *"Source code: https://pkg.go.dev/$module"* ]] || die "$copyright does not name the source of $module"
    directory=$(go list -m -f '{{.Dir}}' "${module%@*}")
    [[ -n $directory ]] || die "$module is not in the module cache; run make build"
    for file in "$directory"/{LICEN,COPY,NOTICE,PATENTS}*; do
        assert_contains_file "$file"
    done
done
