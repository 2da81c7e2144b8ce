#!/usr/bin/env bash
# What tests/deb/run.sh runs in the booted system. /test/phase names the phase.
set -euo pipefail
cd /test

phase=$(cat phase)
export DEBIAN_FRONTEND=noninteractive
step() { printf '%s: %s\n' "$phase" "$1"; }

die() {
    step "FAILED: $1" >&2
    journalctl --no-pager -n 30 -u coatcheck.service -u coatcheck.socket -u php8.2-fpm.service || true
    tail -n 20 /var/log/php8.2-fpm.log /var/log/nginx/error.log || true
    exit 1
}

# page COOKIE prints the answer of a page that counts in the session of the cookie.
page() { curl -fsS --max-time 30 -b "PHPSESSID=$1" http://127.0.0.1/count.php; }

expect() { [[ $2 == "$3" ]] || die "$1: \"$2\", not \"$3\""; }

# until_true COMMAND... waits until a command succeeds.
until_true() {
    local tries
    for ((tries = 0; tries < 300; tries++)); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.1
    done
    die "still not so after 30 s: $*"
}

files() { find / -xdev \( -path /test -o -path /proc -o -path /sys -o -path /run -o -path /tmp -o -path /var/tmp -o -path /var/log -o -path /var/cache \
    -o -path /var/lib/dpkg -o -path /var/lib/apt -o -path /var/lib/systemd \) -prune -o -print | sort; }

# Answers in pages of the same session, of which each counts once.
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

# Runs the commands of docs/get-started.md as they stand there.
get_started() {
    local from=$SECONDS
    awk '/^```sh$/ { on = 1; next } /^```$/ { on = 0 } on' get-started.md >commands
    (cd first && bash -euo pipefail ../commands) >commands.log 2>&1 || die "get-started.md: $(tail -n 20 commands.log)"
    grep -qx 21 commands.log || die "get-started.md counts wrong: $(tail -n 20 commands.log)"
    step "the commands of get-started.md took $((SECONDS - from)) s"
}

# A session that 20 requests use at once counts each of them.
use_lock() {
    local i
    for ((i = 0; i < 20; i++)); do page together >/dev/null & done
    wait
    expect 'after 20 requests at once' "$(page together)" 21
    step '20 requests at once on one session: 20 counted'
}

# More starts than systemd's limit, none of which may stop the socket.
die_often() {
    local i
    for ((i = 0; i < 12; i++)); do
        systemctl kill --signal=KILL coatcheck.service
        until_true coatcheck ping
    done
    expect 'after 12 kills' "$(page together)" 22
    step '12 kills in a row: the service and the socket go on'
}

# Bad settings are refused while the daemon goes on. The sockets of the manual's examples are made.
change_settings() {
    local pid
    pid=$(systemctl show -P MainPID coatcheck.service)
    cp /etc/coatcheck/coatcheck.toml settings
    echo 'nonsense = 1' >>/etc/coatcheck/coatcheck.toml
    ! systemctl reload coatcheck.service 2>/dev/null || die 'a reload accepted bad settings'
    expect 'the daemon after bad settings' "$(systemctl show -P MainPID coatcheck.service)" "$pid"
    cp settings /etc/coatcheck/coatcheck.toml
    groupadd shop
    sed -i 's|^#resp = .*|resp = "unix:/run/coatcheck/resp.sock"|' /etc/coatcheck/coatcheck.toml
    sed -i 's|^#address = .*|address = "unix:/run/coatcheck/gate.sock"|' /etc/coatcheck/coatcheck.toml
    printf '[tenants.shop]\nsocket = "/run/coatcheck/shop.sock"\ngroup = "shop"\n' >>/etc/coatcheck/coatcheck.toml
    systemctl reload coatcheck.service
    until_true coatcheck ping --socket /run/coatcheck/shop.sock
    expect "the tenant's socket" "$(stat -c '%G %a' /run/coatcheck/shop.sock)" 'shop 660'
    until_true runuser -u www-data -- test -w /run/coatcheck/resp.sock
    until_true runuser -u www-data -- curl -f --unix-socket /run/coatcheck/gate.sock http://gate/try
    step 'bad settings are refused, and a reload makes the sockets of tenants and Redis clients'
}

# Damaged data is read once. Neither systemd nor a client of the socket starts the daemon again.
damage() {
    local file
    systemctl stop coatcheck.socket coatcheck.service
    file=$(find /var/lib/coatcheck -name 'journal-*' -size +100c | sort | head -n 1)
    cp "$file" whole
    printf '\377' | dd of="$file" bs=1 seek=60 conv=notrunc status=none
    ! systemctl start coatcheck.service 2>/dev/null || die 'the daemon starts with damaged data'
    until_true systemctl is-failed --quiet coatcheck.service
    until_true sh -c '! systemctl is-active --quiet coatcheck.socket'
    expect 'the exit code' "$(systemctl show -P ExecMainStatus coatcheck.service)" 66
    expect 'restarts' "$(systemctl show -P NRestarts coatcheck.service)" 0
    cat whole >"$file"
    systemctl start coatcheck.service
    until_true coatcheck ping
    step 'damaged data is read once, and the service starts again when it is whole'
}

# A restore on a live site, which once lost data because the socket unit started the daemon.
back_up() {
    local i
    for ((i = 0; i < 41; i++)); do page saved >/dev/null; done
    coatcheck backup /test/backup.tar
    for ((i = 0; i < 5; i++)); do page saved >/dev/null; done
    coatcheck restore /test/backup.tar
    expect 'the page after the restore' "$(page saved)" 42
    step 'a backup is restored while the site serves'
}

# visit COOKIE asks for pages until the file stop is there. Each must be right.
visit() {
    local n=0 got
    until [[ -e stop ]]; do
        got=$(page "$1") || got=none
        n=$((n + 1))
        [[ $got == "$n" ]] || { printf '%s: answer %s has "%s"\n' "$1" "$n" "$got" >>wrong && return; }
    done
    printf '%s\n' "$n" >>right
}

upgrade_under_load() {
    local i
    rm -f stop right wrong
    for i in a b c d; do visit "visitor-$i" & done
    sleep 1
    apt-get install -y /test/next/*.deb >apt.log 2>&1 || die "apt-get install: $(tail -n 20 apt.log)"
    sleep 1
    touch stop
    wait
    [[ ! -e wrong ]] || die "requests failed during the upgrade: $(cat wrong apt.log)"
    step "an upgrade during $(paste -sd + right) requests: none failed"
}

purge() {
    apt-get purge -y coatcheck php-coatcheck libmsgpackc2 >apt.log 2>&1 || die "apt-get purge: $(tail -n 20 apt.log)"
    files >after
    diff before after >left || die "the purge left or took something: $(cat left)"
    ! getent passwd coatcheck || die 'the purge left the user'
    ! systemctl list-units --all --no-legend 'coatcheck.*' | grep . || die 'the purge left a unit'
    step 'a purge leaves nothing'
}

# Starts nginx and php-fpm, and does the part of systemctl that get-started.md needs.
replace_systemd() {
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
        replace_systemd
        files >before
        get_started
        use_lock
        kill "$(cat daemon.pid)"
        purge
        ;;
    install)
        install_site
        until_true systemctl is-active php8.2-fpm
        files >before
        get_started
        use_lock
        die_often
        change_settings
        damage
        back_up
        upgrade_under_load
        ;;
    reboot)
        expect 'the session after a reboot' "$(page saved)" 43
        step 'sessions are there after a reboot'
        purge
        ;;
esac
touch "$phase.passed"
