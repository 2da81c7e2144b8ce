#!/usr/bin/env bash
# Compares coatcheck's WordPress object cache with the redis-cache plugin in interleaved rounds:
# CPU time, cache round trips, and the times of pages in a cluster. Requires a copy of the plugin and
# `tools/dev/install.sh run test bench`.
#
#   tests/bench/wordpress.sh /path/to/plugins/redis-cache
set -euo pipefail
cd "$(dirname "$0")/../.."
REDIS_CACHE_PLUGIN=$(realpath "${1:?pass the directory of the redis-cache plugin}") \
    exec go test -count=1 -timeout 30m -v -run '^TestWordPress_Compare' ./tests/compat/apps
