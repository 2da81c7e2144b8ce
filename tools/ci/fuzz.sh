#!/usr/bin/env bash
# Runs each Go fuzz target for FUZZTIME, a number of inputs or a duration, then fuzzes the PHP
# extension with corrupted responses and near cache regions if the extension is built.
#
#   FUZZTIME=10000x tools/ci/fuzz.sh [DIRECTORY...]
#
# Go saves a failing input in the package's testdata/fuzz; commit it with the fix. Set
# COATCHECK_FUZZ_SEED to reproduce a failure of the extension.
set -euo pipefail
cd "$(dirname "$0")/../.."

# A number of inputs by default. When a duration ends, Go's coordinator can see its own deadline before
# it has canceled the workers, and then fails the target (golang/go#75804).
readonly fuzztime=${FUZZTIME:-10000x}
directories=("$@")
((${#directories[@]} > 0)) || directories=(sidecar tests tools)

targets=0
while IFS=: read -r file name; do
    targets=$((targets + 1))
    printf '%s in %s, for %s\n' "$name" "$(dirname "$file")" "$fuzztime"
    go test -run '^$' -fuzz "^${name}\$" -fuzztime "$fuzztime" -fuzzminimizetime 10x "./$(dirname "$file")"
done < <(grep -rHoE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]+' "${directories[@]}" | sed 's/:func /:/' | sort)

((targets > 0)) || {
    printf 'fuzz.sh: no fuzz target in: %s\n' "${directories[*]}" >&2
    exit 1
}
if [[ -f phpext-shim/modules/coatcheck.so && $# -eq 0 ]]; then
    export COATCHECK_FUZZ_ROUNDS=20000 COATCHECK_FUZZ_SEED=${COATCHECK_FUZZ_SEED:-$RANDOM}
    printf 'the extension, %d corrupted responses, COATCHECK_FUZZ_SEED=%d\n' "$COATCHECK_FUZZ_ROUNDS" "$COATCHECK_FUZZ_SEED"
    phpext-shim/test.sh client_fuzz_responses.phpt
    printf 'the near cache reader, with corrupted regions\n'
    COATCHECK_FUZZ_ROUNDS=1000000 phpext-shim/test-region.sh
    targets=$((targets + 2))
fi

printf 'fuzz.sh: %d targets passed\n' "$targets"
