#!/bin/sh
# Prints the license of coatcheck, followed by the licenses and notices of everything that is linked
# into the daemon for $GOOS and $GOARCH. Fails if a module has no license.
#
# This is a POSIX script because docker/Dockerfile runs it in any Go image.
set -eu
cd "$(dirname "$0")/../.."
export LC_ALL=C CGO_ENABLED=0

# print_component NAME SOURCE-URL DIRECTORY searches subdirectories too, where modules keep code that
# they have copied from other projects.
print_component() (
    cd "$3"
    files=$(find . -type f | grep -iE '/(licen[cs]e|copying|copyright|notice|patents)(-[a-z0-9]+)?(\.txt|\.md)?$' | sort)
    if ! echo "$files" | grep -qiE '^\./(licen[cs]e|copying)[^/]*$'; then
        echo "licenses.sh: $1 has no license file in $3; check whether it may be distributed" >&2
        exit 1
    fi
    # The MPL requires telling recipients where to get the source code.
    printf '\n\n======== %s\nSource code: %s\n' "$1" "$2"
    echo "$files" | while read -r file; do
        printf '\n-------- %s\n\n' "${file#./}"
        cat "$file"
    done
)

modules=$(go list -buildvcs=false -deps \
    -f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}' ./sidecar/cmd/coatcheck)
# Distributions remove the license from GOROOT. The Go project's modules have the same one.
go_license_directory=$(go list -m -f '{{.Dir}}' golang.org/x/sys)

echo 'coatcheck is licensed under the Apache License 2.0. Its binary includes the third-party'
echo 'components that are listed after that license, each under its own terms.'
cat LICENSE
print_component 'The Go runtime and standard library' https://go.dev/dl/ "$go_license_directory"
echo "$modules" | sort -u | while read -r module directory; do
    print_component "$module" "https://pkg.go.dev/$module" "$directory"
done
