#!/bin/sh
# Tests and fuzzes the near cache's reader under AddressSanitizer and UndefinedBehaviorSanitizer.
# COATCHECK_FUZZ_ROUNDS sets the duration, and COATCHECK_FUZZ_SEED the input.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cc -g -O1 -Wall -Wextra -Wno-unused-parameter -Wno-missing-field-initializers -D_GNU_SOURCE -fno-strict-aliasing -pthread \
	-fsanitize=address,undefined -fno-sanitize-recover=all \
	-I "$here" -o "$work/region_test" "$here/src/platform.c" "$here/src/client/region.c" "$here/tests/region_test.c"
# Leak detection needs ptrace, which containers often forbid. The reader allocates nothing itself.
ASAN_OPTIONS=detect_leaks=0 "$work/region_test" "${COATCHECK_FUZZ_ROUNDS:-10000}" "${COATCHECK_FUZZ_SEED:-1}"
