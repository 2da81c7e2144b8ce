#!/bin/sh
# Usage: test.sh [--valgrind] [file.phpt ...]
#
# Runs the .phpt tests. Requires modules/coatcheck.so (build.sh) and bin/coatcheck (make build).
set -eu

here=$(cd "$(dirname "$0")" && pwd)
valgrind=
if [ "${1:-}" = --valgrind ]; then
	valgrind=yes
	shift
fi

php=${PHP:-php}
COATCHECK_DAEMON=${COATCHECK_DAEMON:-$here/../bin/coatcheck}
COATCHECK_EXTENSION=${MODULES_DIR:-$here/modules}/coatcheck.so
COATCHECK_SOURCE=$(dirname "$here")
export COATCHECK_DAEMON COATCHECK_EXTENSION COATCHECK_SOURCE
run_tests=${BUILD_TREE:-$here/build-tree}/run-tests.php

for needed in "$COATCHECK_EXTENSION:build.sh" "$COATCHECK_DAEMON:make build" "$run_tests:build.sh"; do
	[ -f "${needed%:*}" ] || {
		echo "test.sh: ${needed%:*} is missing: run ${needed##*:}" >&2
		exit 1
	}
done

# Trace only the child processes that load the extension.
[ -z "$valgrind" ] ||
	export VALGRIND_OPTS='--trace-children-skip=*/coatcheck,*/sh,*/strace,*/unshare,*/redis-server --trace-children-skip-by-arg=*.sock.php'

# Timeout for each wait within a test; only failing tests reach it. A test as a whole is killed
# after five times this value.
COATCHECK_TEST_TIMEOUT_S=${COATCHECK_TEST_TIMEOUT_S:-$([ -z "$valgrind" ] && echo 60 || echo 300)}
export COATCHECK_TEST_TIMEOUT_S

# Work on a copy, because run-tests.php writes next to the tests.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$here"/tests/* "$work"/
# run-tests.php retries a failed test that sleeps or mentions a timeout, and has no option to turn
# that off. Patch out the retry, and make it honor TEST_TIMEOUT under Valgrind.
sed -e 's/goto retry;//' -e 's/[$]valgrind ? 300 : //' "$run_tests" >"$work/run-tests.php"
if [ $# -gt 0 ]; then
	for test in "$@"; do
		set -- "$@" "$work/$(basename "$test")"
		shift
	done
else
	set -- "$work"
fi

# PCRE's JIT deliberately reads past the subject, which Valgrind would report.
[ -z "$valgrind" ] || set -- -m -d pcre.jit=0 "$@"
set -- -d "extension=$COATCHECK_EXTENSION" "$@"
# Where session is a shared module, as on Alpine, it must be loaded first.
if ! "$php" -n --ri session >/dev/null; then
	set -- -d extension=session "$@"
	export COATCHECK_TEST_SHARED_SESSION=1
fi
TEST_PHP_EXECUTABLE=$(command -v "$php") NO_INTERACTION=1 TEST_TIMEOUT=$((COATCHECK_TEST_TIMEOUT_S * 5)) \
	"$php" -n "$work/run-tests.php" -n -q -j"${JOBS:-4}" -g FAIL,BORK,LEAK,SKIP --show-diff "$@" &
runner=$!
trap 'kill "$runner"; exit 130' HUP INT TERM
wait "$runner"
