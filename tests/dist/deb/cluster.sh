#!/usr/bin/env bash
# Boots five hosts with the Debian packages, and takes a site under traffic from one daemon to three
# servers and an agent by the commands of docs/cluster.md. run.sh starts it in a network namespace of its
# own, which is the hosts' switch and their load balancer.
#
#   tests/dist/deb/cluster.sh LAYERS WORK    LAYERS is the lowerdir of a system that has the packages
set -euo pipefail
cd "$(dirname "$0")/../../.."

readonly layers=$1 work=$2
readonly HOSTS=(web1 web2 db1 web3 web4) MAX_PAUSE_SECONDS=3
declare -A address=() init=()
cgroups=()

die() {
    printf 'cluster: FAILED: %s\n' "$1" >&2
    exit 1
}

wait_until() {
    local tries
    for ((tries = 0; tries < 600; tries++)); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.1
    done
    die "timed out after 60 s waiting for: $*"
}

on() { nsenter --all --target "${init[$1]}" -- "${@:2}"; }

find_init() { pgrep --exact --parent "$1" systemd; }

# boot HOST gives each system a cgroup, or their service managers would stop each other's units.
boot() {
    local host=$1 root=$work/$1/root hierarchy cgroup nspawn number=$((${#address[@]} + 1))
    local -a own=()
    mkdir -p "$work/$host"/{root,upper,overlay}
    mount -t overlay -o "lowerdir=$layers,upperdir=$work/$host/upper,workdir=$work/$host/overlay" overlay "$root"
    echo "$host" >"$root/etc/hostname"
    for hierarchy in /sys/fs/cgroup{,/unified,/systemd}; do
        [[ ! -e $hierarchy/cgroup.procs ]] || own+=("$hierarchy/coatcheck-$$-$host")
    done
    mkdir "${own[@]}"
    cgroups+=("${own[@]}")
    (
        for cgroup in "${own[@]}"; do echo "$BASHPID" >"$cgroup/cgroup.procs"; done
        exec systemd-nspawn --quiet --boot --directory "$root" --machine "coatcheck-$$-$host" --private-network --register=no \
            --keep-unit --console=pipe </dev/null >"$work/$host/console" 2>&1
    ) &
    nspawn=$!
    wait_until find_init "$nspawn"
    init[$host]=$(find_init "$nspawn")
    address[$host]=10.0.0.$number
    ip link add "port$number" master switch0 up type veth peer name eth0 netns "${init[$host]}"
    nsenter --net --target "${init[$host]}" sh -c "ip address add ${address[$host]}/24 dev eth0 && ip link set eth0 up"
}

power_off() {
    kill -KILL "${init[$1]}"
    wait_until test ! -e "/proc/${init[$1]}"
    unset "init[$1]"
}

clean_up() {
    local host cgroup
    touch "$work/stop"
    for host in "${!init[@]}"; do power_off "$host"; done
    wait
    for cgroup in "${cgroups[@]}"; do find "$cgroup" -depth -type d -delete; done
}

increment_counter() { curl -fsS --max-time 30 -w ' %{time_total}' -b "PHPSESSID=$2" "http://${address[$1]}/count.php"; }

# visit SESSION_ID uses the hosts in the file "backends" in turn, and verifies each response.
visit() {
    local n=0 count seconds
    local -a backends
    until [[ -e $work/stop ]]; do
        mapfile -t backends <"$work/backends"
        n=$((n + 1))
        read -r count seconds < <(increment_counter "${backends[n % ${#backends[@]}]}" "$1" 2>&1) || true
        [[ $count == "$n" ]] || { echo "$1: request $n returned $count $seconds" >>"$work/errors" && return; }
        echo "$seconds" >>"$work/times"
    done
    echo "$n" >"$work/$1"
}

has_served() { (($(wc -l <"$work/times") >= $1)); }

await_traffic() {
    [[ ! -e $work/errors ]] || die "$(<"$work/errors")"
    wait_until has_served $(($(wc -l <"$work/times") + 40))
}

# follow_guide runs the commands of the guide, each on the host of its prompt.
follow_guide() {
    local host command
    while read -r host command; do
        host=${host%$}
        command=${command#sudo }
        case $command in
            *token) [[ $command == *'<'* ]] || command+=' >/token' ;;
            *--server) command+=' </token' ;;
        esac
        [[ $host == web1 ]] || on web1 cat /token | on "$host" tee /token >/dev/null
        printf '%s$ %s\n' "$host" "$command"
        on "$host" sh -c "$command" </dev/null || die "$host: $command"
        [[ $host != web[23] ]] || echo "$host" >>"$work/backends"
        await_traffic
    done < <(grep -E '^(web[123]|db1)\$ ' docs/cluster.md)
}

# A firewall of the unit, which the command's own checks cannot see, keeps the new node from connecting.
test_failed_node_is_reverted() {
    local before
    before=$(on web4 cat /etc/coatcheck/coatcheck.toml)
    on web4 sh -c 'mkdir /run/systemd/system/coatcheck.service.d &&
        printf "[Service]\nRestrictAddressFamilies=~AF_INET AF_INET6\n" >/run/systemd/system/coatcheck.service.d/offline.conf &&
        systemctl daemon-reload'
    increment_counter web4 own >/dev/null
    ! on web4 coatcheck cluster join --server --discard <"$work/token" || die 'a server without a network has joined'
    [[ $(on web4 cat /etc/coatcheck/coatcheck.toml) == "$before" ]] || die 'the settings were not restored'
    [[ $(increment_counter web4 own) == '2 '* ]] || die 'the data was not restored'
    on web4 sh -c 'rm -r /run/systemd/system/coatcheck.service.d && systemctl daemon-reload'
}

trap clean_up EXIT
trap 'exit 130' INT TERM
ip link add switch0 up type bridge
ip address add 10.0.0.254/24 dev switch0
for host in "${HOSTS[@]}"; do boot "$host"; done
for host in "${HOSTS[@]}"; do wait_until on "$host" systemctl is-active multi-user.target; done

echo web1 >"$work/backends"
touch "$work/times"
visitors=()
for visitor in a b c d; do
    visit "visitor-$visitor" &
    visitors+=($!)
done
await_traffic
follow_guide
touch "$work/stop"
wait "${visitors[@]}"
[[ ! -e $work/errors ]] || die "$(<"$work/errors")"
longest=$(sort -g "$work/times" | tail -n 1)
((${longest%.*} < MAX_PAUSE_SECONDS)) || die "a request took $longest s"
echo "cluster: none of $(wc -l <"$work/times") requests failed, and the longest took $longest s"
for host in web1 web2 db1 web3; do on "$host" coatcheck check-config; done

on web1 coatcheck cluster token >"$work/token"
test_failed_node_is_reverted
power_off web1
for host in web2 db1 web3; do
    on "$host" systemctl restart coatcheck
    wait_until on "$host" coatcheck sessions
done
on web4 coatcheck cluster join --discard <"$work/token"
count=$(<"$work/visitor-a")
for host in web2 db1 web3 web4; do
    count=$((count + 1))
    [[ $(increment_counter "$host" visitor-a) == "$count "* ]] || die "$host lost the session with web1"
done
echo 'cluster: every node serves without the first host, whose token still works'
