#!/usr/bin/env bash
# The part of run.sh that runs in the emulated system.
set -euo pipefail
cd /coatcheck

export BUILD_TREE=/var/cache/coatcheck/build MODULES_DIR=/var/cache/coatcheck/modules
readonly ARM64_DAEMON=/usr/local/bin/coatcheck HOST_DAEMON=$PWD/bin/coatcheck

[[ $(php -r 'echo php_uname("m");') == aarch64 ]]
phpext-shim/build.sh

# The daemon's near cache needs a robust futex, which the emulator lacks.
near_cache_tests=() other_tests=()
for test in phpext-shim/tests/*.phpt; do
    case ${test##*/} in
        near_cache_*) near_cache_tests+=("$test") ;;
        *) other_tests+=("$test") ;;
    esac
done

status=0
COATCHECK_DAEMON=$ARM64_DAEMON phpext-shim/test.sh "${other_tests[@]}" || status=1
COATCHECK_DAEMON=$HOST_DAEMON phpext-shim/test.sh "${near_cache_tests[@]}" || status=1
exit "$status"
