#!/usr/bin/env bash
# Runs inside the system that tests/dist/deb/run.sh boots. /test/phase selects the tests. run.sh
# replaces the PHP version 8.2 with that of the system.
set -euo pipefail
cd /test

phase=$(cat phase)
readonly user=alice@example.com redis_ini=/etc/php/8.2/fpm/conf.d/50-redis-sessions.ini
readonly backups=/var/lib/coatcheck-backups
export DEBIAN_FRONTEND=noninteractive HOME=/root
log() { printf '%s: %s\n' "$phase" "$1"; }

die() {
    log "FAILED: $1" >&2
    journalctl --no-pager -n 30 -u coatcheck.service -u coatcheck.socket -u php8.2-fpm.service || true
    tail -n 20 /var/log/php8.2-fpm.log /var/log/nginx/error.log || true
    exit 1
}

# increment_counter SESSION_ID increments the session's counter over HTTP and prints the new value.
increment_counter() { curl -fsS --max-time 30 -b "PHPSESSID=$1" http://127.0.0.1/count.php; }

# request_account ACTION sends a request of one browser, and prints who is logged in.
request_account() { curl -fsS --max-time 60 -b cookies -c cookies "http://127.0.0.1/account.php?action=$1"; }

assert_logged_in() { assert_equal "the user $1" "$(request_account show)" "$user"; }

# run_guide PAGE HEADING N runs a code block verbatim.
run_guide() {
    local commands
    commands=$(./print-code-block.sh "$@")
    [[ -n $commands ]] || die "$1 has no code block $3 under \"$2\""
    timeout 120 bash -euo pipefail -c "$commands" >guide.log 2>&1 || die "$1: $commands: $(tail -n 20 guide.log)"
}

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
    -o -path /var/lib/dpkg -o -path /var/lib/apt -o -path /var/lib/systemd -o -path /var/lib/redis -o -path /root \) -prune -o -print | sort; }

install_site() {
    cat >/var/www/html/count.php <<'PHP'
<?php session_start(); $n = $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1; usleep(2000); session_write_close(); echo $n;
PHP
    cat >/var/www/html/account.php <<PHP
<?php session_start();
if (\$_GET['action'] === 'login') { session_regenerate_id(true); \$_SESSION['user'] = '$user'; }
if (\$_GET['action'] === 'logout') { \$_SESSION = []; session_destroy(); }
echo \$_SESSION['user'] ?? 'anonymous';
PHP
    echo "<?php echo ini_get('session.save_handler');" >/var/www/html/handler.php
    cat >/etc/nginx/sites-available/default <<'NGINX'
server {
    listen 127.0.0.1:80;
    listen 127.0.0.1:8080;
    root /var/www/html;
    location ~ \.php$ { include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php8.2-fpm.sock; }
}
NGINX
    [[ $phase != install ]] || systemctl restart nginx
}

# Runs the first three code blocks of docs/install.md verbatim.
test_getting_started() {
    local start=$SECONDS block
    for block in 1 2 3; do ./print-code-block.sh install.md '## Debian 12 and 13' "$block"; done >commands
    printf '%s\n' 'coatcheck sessions' 'coatcheck locks' >>commands
    (cd initial && bash -euo pipefail ../commands) >commands.log 2>&1 || die "install.md: $(tail -n 20 commands.log)"
    grep -qx 22 commands.log || die "install.md produced the wrong count: $(tail -n 20 commands.log)"
    log "the commands of install.md took $((SECONDS - start)) s"
}

test_session_locking() {
    local i
    for ((i = 0; i < 20; i++)); do increment_counter concurrent >/dev/null & done
    wait
    assert_equal 'counter after 20 concurrent requests' "$(increment_counter concurrent)" 21
    log '20 concurrent requests on one session lose no update'
}

uses_handler() { [[ $(curl -fsS http://127.0.0.1/handler.php) == "$1" ]]; }

# Logs in on Redis. The later tests expect that login to survive.
test_import_guide() {
    printf 'session.save_handler = redis\nsession.save_path = "tcp://127.0.0.1:6379"\n' >"$redis_ini"
    echo 'php_admin_value[session.save_path] = "tcp://127.0.0.1:6379"' >>/etc/php/8.2/fpm/pool.d/www.conf
    systemctl reload php8.2-fpm
    wait_until uses_handler redis
    request_account login >/dev/null
    assert_equal 'sessions in Redis' "$(redis-cli dbsize)" 1

    run_guide migration.md '## Import step by step' 1
    run_guide migration.md '## Import step by step' 2
    assert_equal 'a session that starts after the first pass' "$(increment_counter late)" 1
    run_guide migration.md '## Import step by step' 3
    wait_until uses_handler coatcheck
    assert_logged_in 'after the migration'
    assert_equal 'the session that started after the first pass' "$(increment_counter late)" 2
    run_guide migration.md '## Import step by step' 4
    redis-cli flushall >/dev/null
    assert_logged_in 'without the data in Redis'
    log 'the import guide moves a logged-in user from Redis'
}

test_migrating_back() {
    wait_until redis-cli ping
    run_guide migration.md '## Migrating back' 1
    wait_until uses_handler redis
    assert_logged_in 'after migrating back'
    rm "$redis_ini"
    log 'the import guide moves the user back to Redis'
}

test_doctor() {
    assert_equal "the socket's group" "$(stat -c %G /run/coatcheck/coatcheck.sock)" coatcheck-clients
    assert_equal "the site's user" "$(cat /etc/coatcheck/site_user)" www-data
    coatcheck doctor --pool unix:/run/php/php8.2-fpm.sock=www-data >doctor.log 2>&1 ||
        die "coatcheck doctor exited with $?: $(cat doctor.log)"
    log 'coatcheck doctor finds no problem'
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

main_pid() { systemctl show -P MainPID coatcheck.service; }

# assert_nice VALUE checks every thread of the daemon.
assert_nice() {
    wait_until coatcheck ping
    assert_equal "the daemon's nice value" "$(cut -d ' ' -f 19 /proc/"$(main_pid)"/task/*/stat | sort -u)" "$1"
    log "the daemon runs with the nice value $1"
}

# assert_reload_fails MESSAGE SED_SCRIPT edits the configuration, and expects a reload to fail with
# that message and to leave the daemon running. It then reverts the edit.
assert_reload_fails() {
    local pid since
    wait_until coatcheck ping
    pid=$(main_pid)
    since=$(date '+%F %T.%6N')
    cp /etc/coatcheck/coatcheck.toml config.orig
    sed -i "$2" /etc/coatcheck/coatcheck.toml
    ! systemctl reload coatcheck.service 2>/dev/null || die "reload succeeded, want: $1"
    wait_until journalctl -q --since "$since" -t coatcheck --grep "$1"
    assert_equal "PID after the reload that failed with \"$1\"" "$(main_pid)" "$pid"
    coatcheck ping >/dev/null
    cp config.orig /etc/coatcheck/coatcheck.toml
}

is_replaced() { [[ $(main_pid) != "$1" ]] && systemctl is-active coatcheck.service; }

reload_daemon() {
    local pid
    pid=$(main_pid)
    systemctl reload coatcheck.service || die 'reload failed'
    wait_until is_replaced "$pid"
}

test_reload() {
    printf '%064d\n' 1 | install -m 0600 /dev/stdin /etc/coatcheck/root-only
    assert_reload_fails 'nonsense' '1i nonsense = 1'
    assert_reload_fails 'key_file.*permission denied' 's|^#key_file = .*|key_file = "/etc/coatcheck/root-only"|'
    assert_reload_fails 'admin_token_file.*permission denied' '1i admin = "127.0.0.1:8132"\nadmin_token_file = "/etc/coatcheck/root-only"'
    assert_reload_fails 'bind: permission denied' '1i resp = "127.0.0.1:81"'
    assert_reload_fails 'data directory /srv/coatcheck: .*(permission denied|read-only file system)' 's|^data = .*|data = "/srv/coatcheck"|'
    assert_reload_fails 'resp: .*socket /run/resp.sock: (permission denied|read-only file system)' '1i resp = "unix:/run/resp.sock"'
    assert_reload_fails 'systemd passed a socket whose' '/^socket = /d; 1i socket = "/run/coatcheck/other.sock"'
    assert_reload_fails 'only root can set the owner' '1i tenants.blog = { socket = "/run/coatcheck/blog.sock", owner = "www-data" }'
    rm /etc/coatcheck/root-only
    log 'a reload fails, and keeps the daemon, if the next start would fail'

    sed -i '1i admin = "127.0.0.1:8132"' /etc/coatcheck/coatcheck.toml
    groupadd shop
    sed -i 's|^#resp = .*|resp = "unix:/run/coatcheck/resp.sock"|' /etc/coatcheck/coatcheck.toml
    printf '[tenants.shop]\nsocket = "/run/coatcheck/shop.sock"\ngroup = "shop"\n' >>/etc/coatcheck/coatcheck.toml
    reload_daemon
    reload_daemon # while the daemon holds the new port and sockets
    wait_until coatcheck ping --socket /run/coatcheck/shop.sock
    assert_equal "the tenant's socket" "$(stat -c '%G %a' /run/coatcheck/shop.sock)" 'shop 660'
    wait_until runuser -u www-data -- test -w /run/coatcheck/resp.sock
    log 'reload creates the tenant and Redis sockets'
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
test_backup_guide() {
    local i
    for ((i = 0; i < 41; i++)); do increment_counter saved >/dev/null; done
    run_guide data.md '## Backup' 1
    for ((i = 0; i < 5; i++)); do increment_counter saved >/dev/null; done
    run_guide data.md '### Standalone' 1
    assert_equal 'counter after the restore' "$(increment_counter saved)" 42
    assert_logged_in 'after the restore'
    log 'the backup guide restores a backup on a live site'
}

# A request must not start a server again while its directory is being emptied.
test_stop_under_traffic() {
    coatcheck backup /backup/coatcheck.tar >/dev/null
    rm -f stop
    until [[ -e stop ]]; do increment_counter traffic >/dev/null 2>&1 || true; done &
    run_guide data.md '### Cluster' 1
    increment_counter traffic >/dev/null 2>&1 || true
    ! systemctl is-active --quiet coatcheck.service || die 'a request started the stopped daemon'
    assert_equal 'the data directory' "$(ls -A /var/lib/coatcheck)" ''
    coatcheck restore /backup/coatcheck.tar >/dev/null
    systemctl start coatcheck
    touch stop
    wait
    assert_logged_in 'after a restore into an empty directory'
    log 'the backup guide stops a server under traffic'
}

is_stored_in_plaintext() { grep -rqF "$user" /var/lib/coatcheck; }
is_encrypted() { ! is_stored_in_plaintext; }

test_encryption_guide() {
    is_stored_in_plaintext || die 'the session is not on disk'
    run_guide data.md '### Enable encryption' 1
    assert_logged_in 'after enabling encryption'
    wait_until is_encrypted
    assert_reload_fails 'no key file is set' '/^key_file = /d'

    run_guide data.md '### Encrypted backups' 1
    ! grep -qF "$user" /backup/coatcheck.tar || die 'the backup is not encrypted'
    request_account logout >/dev/null
    assert_equal 'the user after a logout' "$(request_account show)" anonymous
    run_guide data.md '### Encrypted backups' 2
    assert_logged_in 'after restoring an encrypted backup'

    install -m 0640 -g coatcheck /etc/coatcheck/journal.keys /etc/coatcheck/old.keys
    run_guide data.md '### Rotate the key' 1
    run_guide data.md '### Rotate the key' 2
    assert_logged_in 'after rotating the key'
    assert_reload_fails 'not in the key file' 's|journal.keys"|old.keys"|'
    ! coatcheck restore --key-file /etc/coatcheck/old.keys /backup/coatcheck.tar >/dev/null 2>&1 ||
        die 'a backup was restored although the daemon lacks its key'
    reload_daemon
    assert_logged_in 'after a restore with a retired key'
    rm -r /backup
    log 'the guides enable encryption, restore an encrypted backup and rotate the key'
}

# Follows test_encryption_guide, so that the unit has to find the key.
test_backup_timer() {
    local day newest
    ! systemctl is-enabled --quiet coatcheck-backup.timer || die 'the installation enabled the backup timer'
    run_guide data.md '### Daily backups' 1
    systemctl is-active --quiet coatcheck-backup.timer || die 'the backup timer is not running'
    wait_until compgen -G "$backups/coatcheck-*Z.tar"
    for day in 1 2 3 4 5 6 7; do touch "$backups/coatcheck-2020010${day}T030000Z.tar"; done
    systemctl start coatcheck-backup.service || die "the backup failed: $(journalctl -q -n 20 -u coatcheck-backup.service)"
    assert_equal 'retained backups' "$(find "$backups" -type f | wc -l)" 7
    [[ ! -e $backups/coatcheck-20200101T030000Z.tar ]] || die 'the oldest backup was retained'
    newest=$(find "$backups" -type f | sort | tail -n 1)
    ! grep -qF "$user" "$newest" || die 'the daily backup is not encrypted'
    ! coatcheck restore --dry-run "$newest" >restore.log 2>&1 || die 'an encrypted backup was verified without its key'
    grep -q 'pass --key-file' restore.log || die "restore --dry-run does not ask for the key: $(cat restore.log)"
    coatcheck restore --dry-run --key-file /etc/coatcheck/journal.keys "$newest" >restore.log 2>&1 ||
        die "restore --dry-run: $(cat restore.log)"
    coatcheck doctor >doctor.log 2>&1 || true
    grep -q 'the last backup succeeded' doctor.log || die "doctor knows no backup: $(cat doctor.log)"
    log 'the timer takes an encrypted backup, and deletes the oldest one'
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
    apt-get purge -y coatcheck php-coatcheck >apt.log 2>&1 || die "apt-get purge: $(tail -n 20 apt.log)"
    if [[ $phase == reboot ]]; then
        assert_equal 'backups that root owns after the purge' "$(find "$backups" -type f -user root | wc -l)" 7
        rm -r "$backups"
    fi
    list_files >after
    diff before after >purge.diff || die "purge did not restore the file system: $(cat purge.diff)"
    ! getent passwd coatcheck || die 'purge did not remove the user'
    ! getent group coatcheck-clients || die 'purge did not remove the group'
    ! systemctl list-units --all --no-legend 'coatcheck.*' 'coatcheck-backup.*' | grep . || die 'purge did not remove all units'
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
    site) # for cluster.sh
        install_site
        sed -i 's/127.0.0.1:80;/80;/' /etc/nginx/sites-available/default
        dpkg --install initial/*.deb >apt.log 2>&1 || die "dpkg: $(tail -n 20 apt.log)"
        echo 'session.save_handler = coatcheck' >>/etc/php/8.2/fpm/php.ini
        ;;
    install)
        install_site
        wait_until systemctl is-active php8.2-fpm
        apt-get install -y redis-server php8.2-redis >apt.log 2>&1 || die "apt-get install: $(tail -n 20 apt.log)"
        list_files >before
        test_getting_started
        test_session_locking
        test_import_guide
        test_doctor
        test_crash_loop
        assert_nice -10
        test_reload
        test_corrupt_journal
        test_backup_guide
        test_stop_under_traffic
        test_encryption_guide
        test_backup_timer
        test_upgrade_under_load
        ;;
    reboot)
        assert_equal 'the session after a reboot' "$(increment_counter saved)" 43
        assert_logged_in 'after a reboot'
        log 'sessions survive a reboot'
        assert_nice "$(nice)" # this boot lacks CAP_SYS_NICE
        test_migrating_back
        test_purge
        ;;
esac
touch "$phase.passed"
