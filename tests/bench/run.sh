#!/usr/bin/env bash
# Measures coatcheck beside phpredis, php-memcached and PHP's own files handler, and prints the
# ratios. `make bench` calls it when all is installed and built.
#
#   BENCH_SECONDS=2     how long each measurement takes
#   BENCH_ROUNDS=7      how often each is taken; with the defaults a run takes eight minutes
#
#   run.sh                  sessions; -only TEXT selects the measurements whose name has this text
#   run.sh -suite gate      isolation and overhead of the gate, behind nginx
#   run.sh -suite values    values, by the extension and by the Redis protocol
#   run.sh -suite memory    memory of a million sessions (-sessions); needs 4 GB
set -euo pipefail
cd "$(dirname "$0")"

mkdir -p out
go test -c -o out/bench .
printf '%d processors, Linux %s, load average %s\n' \
    "$(nproc)" "$(uname -r)" "$(cut -d ' ' -f 1 /proc/loadavg)"
printf '%s\n' "$(php -v | head -n 1)" "$(redis-server --version)" "$(memcached --version)"
exec out/bench -test.run '^TestBench$' -test.timeout 1h -suite sessions \
    -each "${BENCH_SECONDS:-2}s" -rounds "${BENCH_ROUNDS:-7}" "$@"
