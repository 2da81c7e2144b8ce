#!/usr/bin/env bash
# Runs inside the system that tests/deb/run.sh boots. /test/phase selects the tests.
set -euo pipefail
cd /test

phase=$(cat phase)
export DEBIAN_FRONTEND=noninteractive
log() { printf '%s: %s\n' "$phase" "$1"; }

die() {
    log "FAILED: $1" >&2
    journalctl --no-pager -n 30 -u coatcheck.service -u coatcheck.socket -u php8.2-fpm.service || true
    tail -n 20 /var/log/php8.2-fpm.log /var/log/nginx/error.log || true
    exit 1
}

# increment_counter SESSION_ID increments the session's counter over HTTP and prints the new value.
increment_counter() { curl -fsS --max-time 30 -b "PHPSESSID=$1" http://127.0.0.1/count.php; }

assert_equal() { [[ $2 == "$3" ]] || die "$1: got \"$2\", want \"$3\""; }

# wait_until COMMAND... waits until a command succeeds.
wait_until() {
    local tries
    for ((tries = 0; tries < 300; tries++)); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.1
    done
    die "timed out after 30 s waiting for: $*"
}

list_files() { find / -xdev \( -path /test -o -path /proc -o -path /sys -o -path /run -o -path /tmp -o -path /var/tmp -o -path /var/log -o -path /var/cache \
    -o -path /var/lib/dpkg -o -path /var/lib/apt -o -path /var/lib/systemd \) -prune -o -print | sort; }

install_site() {
    cat >/var/www/html/count.php <<'PHP'
<?php session_start(); $n = $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1; usleep(2000); session_write_close(); echo $n;
PHP
    cat >/etc/nginx/sites-available/default <<'NGINX'
server {
    listen 127.0.0.1:80;
    root /var/www/html;
    location ~ \.php$ { include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php8.2-fpm.sock; }
}
NGINX
    [[ $phase == chroot ]] || systemctl restart nginx
}

# Runs the commands of docs/getting-started.md verbatim.
test_getting_started() {
    local start=$SECONDS
    awk '/^```sh$/ { on = 1; next } /^```$/ { on = 0 } on' getting-started.md >commands
    (cd initial && bash -euo pipefail ../commands) >commands.log 2>&1 || die "getting-started.md: $(tail -n 20 commands.log)"
    grep -qx 22 commands.log || die "getting-started.md produced the wrong count: $(tail -n 20 commands.log)"
    log "the commands of getting-started.md took $((SECONDS - start)) s"
}

test_session_locking() {
    local i
    for ((i = 0; i < 20; i++)); do increment_counter concurrent >/dev/null & done
    wait
    assert_equal 'counter after 20 concurrent requests' "$(increment_counter concurrent)" 21
    log '20 concurrent requests on one session lose no update'
}

# Exceeding systemd's default start limit must not stop the socket.
test_crash_loop() {
    local i
    for ((i = 0; i < 12; i++)); do
        systemctl kill --signal=KILL coatcheck.service
        wait_until coatcheck ping
    done
    assert_equal 'after 12 kills' "$(increment_counter concurrent)" 22
    log 'the service and the socket survive 12 consecutive crashes'
}

test_reload() {
    local pid
    pid=$(systemctl show -P MainPID coatcheck.service)
    cp /etc/coatcheck/coatcheck.toml config.orig
    echo 'nonsense = 1' >>/etc/coatcheck/coatcheck.toml
    ! systemctl reload coatcheck.service 2>/dev/null || die 'reload accepted an invalid configuration'
    assert_equal 'PID after the failed reload' "$(systemctl show -P MainPID coatcheck.service)" "$pid"
    cp config.orig /etc/coatcheck/coatcheck.toml
    groupadd shop
    sed -i 's|^#resp = .*|resp = "unix:/run/coatcheck/resp.sock"|' /etc/coatcheck/coatcheck.toml
    sed -i 's|^#address = .*|address = "unix:/run/coatcheck/gate.sock"|' /etc/coatcheck/coatcheck.toml
    printf '[tenants.shop]\nsocket = "/run/coatcheck/shop.sock"\ngroup = "shop"\n' >>/etc/coatcheck/coatcheck.toml
    systemctl reload coatcheck.service
    wait_until coatcheck ping --socket /run/coatcheck/shop.sock
    assert_equal "the tenant's socket" "$(stat -c '%G %a' /run/coatcheck/shop.sock)" 'shop 660'
    wait_until runuser -u www-data -- test -w /run/coatcheck/resp.sock
    wait_until runuser -u www-data -- curl -f --unix-socket /run/coatcheck/gate.sock http://gate/try
    log 'reload rejects an invalid configuration, and creates the tenant, Redis and gate sockets'
}

# After the daemon detects corruption, neither Restart= nor socket activation may start it again.
test_corrupt_journal() {
    local file
    systemctl stop coatcheck.socket coatcheck.service
    file=$(find /var/lib/coatcheck -name 'journal-*' -size +100c | sort | head -n 1)
    cp "$file" journal.orig
    printf '\377' | dd of="$file" bs=1 seek=60 conv=notrunc status=none
    ! systemctl start coatcheck.service 2>/dev/null || die 'the daemon started with a corrupt journal'
    wait_until systemctl is-failed --quiet coatcheck.service
    wait_until sh -c '! systemctl is-active --quiet coatcheck.socket'
    assert_equal 'the exit code' "$(systemctl show -P ExecMainStatus coatcheck.service)" 66
    assert_equal 'restarts' "$(systemctl show -P NRestarts coatcheck.service)" 0
    cat journal.orig >"$file"
    systemctl start coatcheck.service
    wait_until coatcheck ping
    log 'corruption causes no restart loop, and the service starts after a repair'
}

# Regression test: socket activation during a restore must not cause data loss.
test_backup_restore() {
    local i
    for ((i = 0; i < 41; i++)); do increment_counter saved >/dev/null; done
    coatcheck backup /test/backup.tar
    for ((i = 0; i < 5; i++)); do increment_counter saved >/dev/null; done
    coatcheck restore /test/backup.tar
    assert_equal 'counter after the restore' "$(increment_counter saved)" 42
    log 'a backup is restored on a live site'
}

# generate_load SESSION_ID sends requests and verifies each response until the file "stop" exists.
generate_load() {
    local n=0 got
    until [[ -e stop ]]; do
        got=$(increment_counter "$1") || got=none
        n=$((n + 1))
        [[ $got == "$n" ]] || { printf '%s: request %s returned "%s"\n' "$1" "$n" "$got" >>errors && return; }
    done
    printf '%s\n' "$n" >>completed
}

test_upgrade_under_load() {
    local i
    rm -f stop completed errors
    for i in a b c d; do generate_load "visitor-$i" & done
    sleep 1
    apt-get install -y /test/upgrade/*.deb >apt.log 2>&1 || die "apt-get install: $(tail -n 20 apt.log)"
    sleep 1
    touch stop
    wait
    [[ ! -e errors ]] || die "requests failed during the upgrade: $(cat errors apt.log)"
    log "an upgrade during $(paste -sd + completed) requests: none failed"
}

test_purge() {
    apt-get purge -y coatcheck php-coatcheck libmsgpackc2 >apt.log 2>&1 || die "apt-get purge: $(tail -n 20 apt.log)"
    list_files >after
    diff before after >purge.diff || die "purge did not restore the file system: $(cat purge.diff)"
    ! getent passwd coatcheck || die 'purge did not remove the user'
    ! systemctl list-units --all --no-legend 'coatcheck.*' | grep . || die 'purge did not remove all units'
    log 'purge removes all files, units and the user'
}

# Starts nginx and php-fpm, and emulates the one systemctl command that the guide uses.
emulate_systemd() {
    cat >/usr/local/bin/systemctl <<'SH'
#!/bin/sh
[ "$*" = 'reload php8.2-fpm' ] || exit 0
coatcheck serve --config /etc/coatcheck/coatcheck.toml >/test/daemon.log 2>&1 &
echo $! >/test/daemon.pid
until coatcheck ping >/dev/null 2>&1; do sleep 0.1; done
kill -USR2 "$(cat /run/php/php8.2-fpm.pid)"
SH
    chmod +x /usr/local/bin/systemctl
    mkdir -p /run/php
    nginx
    php-fpm8.2
}

case $phase in
    chroot)
        install_site
        emulate_systemd
        list_files >before
        test_getting_started
        test_session_locking
        kill "$(cat daemon.pid)"
        test_purge
        ;;
    install)
        install_site
        wait_until systemctl is-active php8.2-fpm
        list_files >before
        test_getting_started
        test_session_locking
        test_crash_loop
        test_reload
        test_corrupt_journal
        test_backup_restore
        test_upgrade_under_load
        ;;
    reboot)
        assert_equal 'the session after a reboot' "$(increment_counter saved)" 43
        log 'sessions survive a reboot'
        test_purge
        ;;
esac
touch "$phase.passed"
