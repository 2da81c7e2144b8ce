#!/usr/bin/env bash
# Runs all static checks and fails if any of them fails. golangci-lint includes go vet and gofumpt;
# gofmt also covers files that build tags exclude. `tools/dev/install.sh lint` installs the tools.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Cached findings contain absolute paths, so checkouts must not share them.
GOLANGCI_LINT_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/lint-results/$(cksum <<<"$PWD" | cut -d ' ' -f 1)
export GOLANGCI_LINT_CACHE

failed=()

# list_files PATTERN... prints the matching files, tracked or not, that git does not ignore.
list_files() {
    git ls-files --cached --others --exclude-standard -- "$@" | while IFS= read -r file; do
        [[ -f $file ]] && printf '%s\n' "$file"
    done
}

# run_check TOOL COMMAND... runs one check. A missing tool is a failure.
run_check() {
    local tool=$1
    shift
    if ! command -v "$tool" >/dev/null; then
        printf '  %-18s FAILED: not installed; run "tools/dev/install.sh lint"\n' "$tool"
        failed+=("$tool")
    elif "$@"; then
        printf '  %-18s ok\n' "$tool"
    else
        printf '  %-18s FAILED\n' "$tool"
        failed+=("$tool")
    fi
}

check_gofmt() {
    local -a sources
    local unformatted
    mapfile -t sources < <(list_files '*.go')
    unformatted=$(gofmt -l "${sources[@]}") || return 1
    [[ -z $unformatted ]] && return
    printf 'not formatted, run "make fmt":\n%s\n' "$unformatted"
    return 1
}

# The tag portable hides the native files, so the packages that have fallbacks need a second pass.
check_portable() {
    local -a packages
    mapfile -t packages < <(list_files '*.go' | xargs grep -lE '^//go:build (.*[^!])?portable' | xargs dirname | sort -u)
    bin/golangci-lint run --build-tags portable "${packages[@]/#/./}"
}

check_protobuf() {
    local -a schemas
    mapfile -t schemas < <(list_files '*.proto')
    go run ./tools/dev/genproto -check "${schemas[@]}"
}

check_shell() {
    local -a scripts
    mapfile -t scripts < <(list_files '*.sh' .ci/run 'tools/packaging/*/*.p*' '*.initd')
    shellcheck --severity=warning --external-sources "${scripts[@]}"
}

check_c_format() {
    local -a sources
    mapfile -t sources < <(list_files 'phpext-shim/*.c' 'phpext-shim/*.h' ':!*_arginfo.h')
    ((${#sources[@]} == 0)) || clang-format --dry-run -Werror "${sources[@]}"
}

# cppcheck would otherwise try ZEND_HAS_OOM as an object-like macro, which does not parse.
check_c() {
    local -a sources
    mapfile -t sources < <(list_files 'phpext-shim/*.c')
    ((${#sources[@]} == 0)) || cppcheck --quiet --error-exitcode=1 --inline-suppr --std=c11 -I phpext-shim --library=tools/ci/cppcheck.cfg -UZEND_HAS_OOM \
        --enable=warning,performance,portability --suppressions-list=tools/ci/cppcheck.txt "${sources[@]}"
}

# A source file and its header count as one module. tsort fails if modules include each other. Including
# one of the headers outside src/ counts as including all that it does.
check_c_includes() {
    (cd phpext-shim && grep -rHE --include='*.[ch]' '^#include "(src/|php_coatcheck)' src php_coatcheck*.h) |
        sed -E 's/\.[ch]:#include "(.*)\.h"/ \1/' |
        grep -vx 'src/settings php_coatcheck' | # the globals contain the settings, and settings.c reads them
        tsort >/dev/null
}

check_php() {
    local -a sources
    mapfile -t sources < <(list_files '*.php' '*.inc')
    phpcs -q -n --standard=tools/ci/phpcs.xml "${sources[@]}"
}

run_check gofmt check_gofmt
run_check go check_protobuf
run_check bin/golangci-lint bin/golangci-lint run
run_check bin/golangci-lint check_portable
run_check bin/actionlint bin/actionlint
run_check shellcheck check_shell
run_check clang-format check_c_format
run_check phpext-shim/gen-arginfo.sh phpext-shim/gen-arginfo.sh --check
run_check cppcheck check_c
run_check tsort check_c_includes
run_check mkdocs mkdocs build
if command -v phpcs >/dev/null; then
    run_check phpcs check_php
else # tools/dev/install.sh requires it wherever the distribution has a package, which Debian 13 does not
    printf '  %-18s skipped: not installed\n' phpcs
    echo 'phpcs is not installed' >>"${COATCHECK_TEST_SKIPS:-/dev/null}"
fi
if command -v psalm >/dev/null; then
    run_check psalm psalm --no-cache --no-progress --no-suggestions --output-format=text
else # tools/dev/install.sh does not install it, so only test-all.sh requires it
    printf '  %-18s skipped: not installed\n' psalm
fi

((${#failed[@]} == 0)) || {
    printf 'static.sh: failed: %s\n' "${failed[*]}" >&2
    exit 1
}
