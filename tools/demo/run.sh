#!/usr/bin/env bash
# Runs the demo in the foreground: the daemon, php-fpm and nginx. Runtime files live in a temporary
# directory, and the system's nginx and php-fpm services are not involved. Used by `make run`.
#
#   DEMO_HTTP=127.0.0.1:8131     address of the demo page
#   DEMO_ADMIN=127.0.0.1:8132    address of the status page, health checks and metrics
#
# It must work with bash 3.2, and with the tools of macOS and BusyBox.
# shellcheck disable=SC2317 # clean_up is called from a trap
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly http=${DEMO_HTTP:-127.0.0.1:8131}
readonly admin=${DEMO_ADMIN:-127.0.0.1:8132}
readonly daemon=$PWD/bin/coatcheck
readonly extension=$PWD/phpext-shim/modules/coatcheck.so
pool_user=$(id -un www-data 2>/dev/null || echo nobody) # runs the workers if root starts the demo

run='' daemon_pid='' fpm_pid='' nginx_pid=''

log() { printf 'demo: %s\n' "$1"; }

die() {
    printf 'demo: %s\n' "$1" >&2
    exit 1
}

# stop_child PID SIGNAL signals a child and waits for it to exit. An empty PID is ignored.
stop_child() {
    [[ -n $1 ]] || return 0
    kill -s "$2" "$1" 2>/dev/null || true
    wait "$1" 2>/dev/null || true
}

# php-fpm stops before the daemon so that its workers can still commit their sessions.
clean_up() {
    trap '' INT TERM
    stop_child "$nginx_pid" TERM
    stop_child "$fpm_pid" QUIT
    stop_child "$daemon_pid" TERM
    [[ -z $run ]] || rm -rf "$run"
}

is_listening() { (exec 3<>"/dev/tcp/${1%:*}/${1##*:}") 2>/dev/null; }

require_free_port() {
    ! is_listening "$1" || die "$1 is already in use; choose another address with $2=127.0.0.1:PORT"
}

# wait_for NAME PID COMMAND... polls COMMAND for up to 10 s, and fails early if PID exits.
wait_for() {
    local name=$1 pid=$2 deadline=$((SECONDS + 10))
    shift 2
    until "$@" >/dev/null 2>&1; do
        kill -0 "$pid" 2>/dev/null || die "$name exited during startup; see its output above"
        ((SECONDS < deadline)) || die "$name did not become ready within 10 s"
        sleep 0.05
    done
}

# render_template NAME LINES replaces @OPTIONAL@ with LINES, and the other placeholders with paths.
render_template() {
    sed -e "s|@RUN@|$run|g" -e "s|@DOCROOT@|$docroot|g" -e "s|@ADDRESS@|$http|g" -e "s|@EXTENSION@|$extension|g" \
        -e "s|@SOCKET@|$run/coatcheck.sock|g" -e "s|@OPTIONAL@|$2|g" "tools/demo/$1.in" >"$run/$1"
}

prepare_run_directory() {
    run=$(mktemp -d "${TMPDIR:-/tmp}/coatcheck-demo.XXXXXX")
    local user='' nginx_user=''
    docroot=$PWD/tools/demo/public
    if ((EUID == 0)); then
        # The unprivileged workers need access to the sockets. They may be unable to read the
        # checkout, so serve a copy.
        user="user = $pool_user"$'\\\n'"listen.owner = $pool_user" # BSD sed does not expand \n
        nginx_user="user $pool_user;"
        export COATCHECK_SOCKET_GROUP=$pool_user
        chmod 0711 "$run"
        cp -R tools/demo "$run/demo"
        chmod -R go+rX "$run/demo"
        docroot=$run/demo/public
    fi
    # Alpine builds the session extension as a module, which must be loaded first.
    local session=''
    "$fpm" -n -m | grep -x session >/dev/null || session='extension = session'
    render_template php.ini "$session"
    render_template php-fpm.conf "$user"
    render_template nginx.conf "$nginx_user"
}

start_daemon() {
    COATCHECK_FPM_STATUS=unix:$run/fpm-status.sock \
        "$daemon" serve --socket "$run/coatcheck.sock" --data '' \
        --fpm "unix:$run/fpm.sock" --admin "$admin" --log-level warn &
    daemon_pid=$!
    wait_for 'the daemon' "$daemon_pid" "$daemon" ping --socket "$run/coatcheck.sock"
}

# An empty PHP_INI_SCAN_DIR disables the system's extensions. stderr goes through a pipe because
# php-fpm reopens /dev/stderr, which fails on a terminal that another user owns.
start_fpm() {
    PHP_INI_SCAN_DIR='' "$fpm" --nodaemonize --fpm-config "$run/php-fpm.conf" -c "$run/php.ini" 2> >(exec cat >&2) &
    fpm_pid=$!
    wait_for 'php-fpm' "$fpm_pid" test -S "$run/fpm.sock"
}

# Without -e, nginx opens the system's error log first. Versions before 1.19.5 lack the option.
start_nginx() {
    local options=(-c "$run/nginx.conf")
    [[ $("$nginx" -h 2>&1) != *'-e filename'* ]] || options+=(-e stderr)
    "$nginx" "${options[@]}" &
    nginx_pid=$!
    wait_for nginx "$nginx_pid" is_listening "$http"
}

[[ -x $daemon ]] || die "$daemon not found; run 'make build'"
[[ -f $extension ]] || die "$extension not found; run 'make ext'"
fpm=$(tools/dev/find-php-fpm.sh)
nginx=$(PATH=$PATH:/usr/sbin command -v nginx) || die "nginx not found; run 'tools/dev/install.sh run'"
require_free_port "$http" DEMO_HTTP
require_free_port "$admin" DEMO_ADMIN

trap clean_up EXIT
trap 'log "stopping"; exit 0' INT TERM
prepare_run_directory
start_daemon
start_fpm
start_nginx

log "open http://$http (status page: http://$admin/); press Ctrl-C to stop"
while sleep 0.5; do
    for pid in "$daemon_pid" "$fpm_pid" "$nginx_pid"; do
        ! kill -0 "$pid" 2>/dev/null || continue
        status=0
        wait "$pid" || status=$?
        die "a demo process exited unexpectedly with status $status; see its output above"
    done
done
