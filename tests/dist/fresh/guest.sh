#!/usr/bin/env bash
# Runs the README's two commands inside the system that tests/dist/fresh/run.sh creates.
set -euo pipefail
cd "$(dirname "$0")/../../.."

# check_demo runs `make run`, and checks that 20 concurrent requests lose no update.
check_demo() {
    local log make_pid response
    log=$(mktemp)
    setsid make run > >(tee "$log") 2>&1 &
    make_pid=$!
    until grep -q 'press Ctrl-C' "$log"; do
        kill -0 "$make_pid"
        sleep 1
    done
    printf 'test-fresh: the demo was ready after %d s\n' "$SECONDS"
    # shellcheck disable=SC2016 # PHP code
    response=$(php -r '
        $request = ["method" => "POST", "content" => "locking=on",
            "header" => ["Accept: application/json", "Content-Type: application/x-www-form-urlencoded"]];
        readfile("http://127.0.0.1:8131/fanout.php", false, stream_context_create(["http" => $request]));
    ')
    kill -- "-$make_pid"
    wait "$make_pid" || true # make reports the signal
    [[ $response == *'"ok":20,"saved":20'* ]] || {
        printf 'test-fresh: expected 20 saved updates, got: %s\n' "$response" >&2
        exit 1
    }
}

check_no_server_is_enabled() {
    if printf '%s\n' /etc/rc2.d/S* /etc/systemd/system/*.wants/* | grep -E 'httpd|memcached|nginx|redis'; then
        echo 'test-fresh: these links would start a server at the next boot' >&2
        exit 1
    fi
}

check_demo
check_no_server_is_enabled
make test
check_no_server_is_enabled
