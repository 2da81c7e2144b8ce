#!/usr/bin/env bash
# Builds the images and runs the demo from both Compose files. It checks that 20 concurrent requests
# lose no update on a single node, through the agents of a cluster, and after a server and an agent
# are killed. It also builds the lines for the official PHP images in docs/guides/docker.md.
#
# Uses the running Docker engine if there is one; GO_IMAGE and PHP_IMAGE override the base images.
# Otherwise COATCHECK_DOCKER_TEST=1 starts a private engine, which requires root on Debian. Its base
# images are Debian 13 and, for a second php-fpm image, Debian 12. They come from debootstrap and are
# cached in ~/.cache/coatcheck/docker. Without either, the script exits with status 77 (skipped).
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck disable=SC2317 # clean_up is called from a trap

readonly project=coatcheck-test
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/docker

work='' engine_pid='' namespace_pid='' started='' compose_file=''
netns_exec=() # command prefix that enters the engine's network namespace
build_flags=()
php_images=() # the php-fpm images to test

log() { printf 'docker test: %s\n' "$1"; }

die() {
    log "$1" >&2
    exit 1
}

skip() {
    log "skipped: $1"
    printf '%s\n' "$1" >>"${COATCHECK_TEST_SKIPS:-/dev/null}"
    exit 77
}

# The project name isolates the test from other Compose projects.
compose() {
    if docker compose version >/dev/null 2>&1; then
        docker compose -p "$project" -f "$compose_file" "$@"
    else
        docker-compose -p "$project" -f "$compose_file" "$@"
    fi
}

# start_stack FILE starts the services of a Compose file.
start_stack() {
    compose_file=$1
    log "starting $compose_file"
    started=1
    compose up --no-build -d
    compose ps
}

stop_stack() {
    [[ -n $started ]] || return 0
    compose down --volumes --timeout 5 >/dev/null 2>&1 || true
    started=''
}

stop_process() {
    [[ -n $1 ]] || return 0
    kill "$1" 2>/dev/null || true
    wait "$1" 2>/dev/null || true
}

# stop_engine also removes the mounts that dockerd leaves behind.
stop_engine() {
    [[ -n $engine_pid ]] || return 0
    stop_process "$engine_pid"
    engine_pid=''
    umount "$work"/exec/netns/* 2>/dev/null || true
}

clean_up() {
    trap '' INT TERM
    stop_stack
    stop_engine
    stop_process "$namespace_pid"
    [[ -z $work ]] || rm -rf "$work"
}

# start_engine WRAPPER... -- FLAG... starts dockerd under WRAPPER and waits until it responds.
start_engine() {
    local -a wrapper=()
    while [[ $1 != -- ]]; do
        wrapper+=("$1")
        shift
    done
    shift
    rm -f "$work/docker.pid"
    "${wrapper[@]}" dockerd --data-root "$work/data" --exec-root "$work/exec" --pidfile "$work/docker.pid" \
        --host "$DOCKER_HOST" --log-level error "$@" >>"$work/dockerd.log" 2>&1 &
    engine_pid=$!
    local deadline=$((SECONDS + 60))
    until docker info >/dev/null 2>&1; do
        if ! kill -0 "$engine_pid" 2>/dev/null || ((SECONDS >= deadline)); then
            die "dockerd failed to start: $(tail -n 5 "$work/dockerd.log")"
        fi
        sleep 0.2
    done
}

# build_go_image adds the host's Go toolchain and CA certificates to the base image.
build_go_image() {
    mkdir "$work/go"
    tar -C "$(go env GOROOT)" --exclude=./test --exclude=./doc -c . >"$work/go/go.tar"
    cp -L /etc/ssl/certs/ca-certificates.crt "$work/go/"
    docker build -q -t coatcheck-go -f - "$work/go" <<'DOCKERFILE'
FROM coatcheck-base:trixie
ADD go.tar /usr/local/go
COPY ca-certificates.crt /etc/ssl/certs/
ENV PATH=/usr/local/go/bin:$PATH GOTOOLCHAIN=local
DOCKERFILE
    rm -rf "$work/go"
}

# build_image TAG FLAG... builds an image with the repository as its context.
build_image() {
    log "building $1"
    docker build "${build_flags[@]}" -t "$@" .
}

# build_php_image TAG BASE builds a php-fpm image and adds it to those under test.
build_php_image() {
    build_image "$1" --build-arg "PHP_IMAGE=$2" -f docker/php-fpm.Dockerfile
    php_images+=("$1")
}

# build_documented_image builds the guide's first Dockerfile. Its base is the build stage of
# php-fpm.Dockerfile, which has PHP and a compiler even if PHP_IMAGE is plain Debian.
build_documented_image() {
    build_image coatcheck-php-build --build-arg "PHP_IMAGE=$PHP_IMAGE" -f docker/php-fpm.Dockerfile --target build
    {
        cat <<'DOCKERFILE'
FROM coatcheck-php-build
ENV PHP_INI_DIR=/usr/local/etc/php
RUN rm -rf /src /var/lib/apt/lists/* \
    && if ! test -d "$PHP_INI_DIR"; then ln -s /etc/php/*/cli "$PHP_INI_DIR"; fi
DOCKERFILE
        awk '/^```/ && found { exit } found; /^FROM php:/ { found = 1 }' docs/guides/docker.md
    } | build_image coatcheck-php-documented -f -
}

build_images() {
    build_image coatcheck --build-arg "GO_IMAGE=$GO_IMAGE" --build-arg "GOPROXY=$(go env GOPROXY)" -f docker/Dockerfile
    build_image coatcheck-nginx --build-arg "DEBIAN_IMAGE=$PHP_IMAGE" -f docker/nginx.Dockerfile
    build_php_image coatcheck-php-fpm:default "$PHP_IMAGE"
    build_documented_image
}

# use_private_engine builds the images on the host network, then restarts the engine in a private
# network namespace so that its bridges and firewall rules do not affect the host.
use_private_engine() {
    tools/dev/install.sh build docker
    work=$(mktemp -d "${TMPDIR:-/tmp}/coatcheck-docker.XXXXXX")
    export DOCKER_HOST=unix://$work/docker.sock
    start_engine -- --iptables=false --bridge=none
    local release
    for release in bookworm trixie; do
        tools/ci/debootstrap.sh "$release" "$cache/$release"
        tar -C "$cache/$release" --exclude='*.deb' -c . | docker import - "coatcheck-base:$release"
    done
    build_go_image
    GO_IMAGE=coatcheck-go PHP_IMAGE=coatcheck-base:trixie
    build_flags=(--network=host)
    build_php_image coatcheck-php-fpm:bookworm coatcheck-base:bookworm
    build_images
    stop_engine

    unshare --net sleep infinity &
    namespace_pid=$!
    netns_exec=(nsenter "--net=/proc/$namespace_pid/ns/net")
    until [[ $(readlink "/proc/$namespace_pid/ns/net") != $(readlink /proc/self/ns/net) ]]; do sleep 0.05; done
    "${netns_exec[@]}" ip link set lo up
    start_engine "${netns_exec[@]}" --
}

use_running_engine() {
    GO_IMAGE=${GO_IMAGE:-$(sed -n 's/^ARG GO_IMAGE=//p' docker/Dockerfile)}
    PHP_IMAGE=${PHP_IMAGE:-$(sed -n 's/^ARG PHP_IMAGE=//p' docker/php-fpm.Dockerfile)}
    local image
    for image in "$GO_IMAGE" "$PHP_IMAGE"; do
        docker image inspect "$image" >/dev/null 2>&1 || docker pull -q "$image" ||
            skip "cannot pull $image; set GO_IMAGE and PHP_IMAGE to use other base images"
    done
    build_images
}

# check_demo waits until the demo responds, then checks that 20 concurrent requests lose no update.
check_demo() {
    local response
    response=$("${netns_exec[@]}" curl -fsS --retry 60 --retry-delay 1 --retry-all-errors \
        -H 'Accept: application/json' -d locking=on http://127.0.0.1:8131/fanout.php) || true
    [[ $response == *'"ok":20,"saved":20'* ]] || {
        compose logs --tail 30
        die "$compose_file: expected 20 saved updates, got: $response"
    }
}

# check_documented_image checks that www-data can store a session in the running daemon.
check_documented_image() {
    # shellcheck disable=SC2016 # PHP code
    docker run --rm --network none --user www-data --volume "${project}_socket:/run/coatcheck" \
        coatcheck-php-documented php -r 'session_start(); $_SESSION["n"] = 1; session_write_close();
            $_SESSION = []; session_start(); exit(session_module_name() === "coatcheck" && $_SESSION ? 0 : 1);' ||
        die 'the image from docs/guides/docker.md cannot store a session in the daemon'
}

# check_licenses copies the files out of the running daemon's container, which has no shell.
check_licenses() (
    container=$(compose ps -q coatcheck)
    directory=$(mktemp -d)
    trap 'rm -rf "$directory"' EXIT
    docker cp "$container:/usr/local/bin/coatcheck" "$directory/"
    docker cp "$container:/usr/share/doc/coatcheck/copyright" "$directory/"
    tests/dist/check-licenses.sh "$directory/coatcheck" "$directory/copyright"
)

# check_single_node IMAGE runs the demo with the given php-fpm image.
check_single_node() {
    log "testing $1"
    docker tag "$1" coatcheck-php-fpm
    start_stack docker/compose.yaml
    check_demo
    [[ $(docker inspect -f '{{.State.Health.Status}}' "$(compose ps -q coatcheck)") == healthy ]] ||
        die 'the daemon is running, but Docker does not report it as healthy'
    check_documented_image
    check_licenses
    stop_stack
}

# wait_for_nodes NODE... waits until each node reports that it is ready.
wait_for_nodes() {
    local node deadline=$((SECONDS + 60))
    for node; do
        until compose exec -T "$node" coatcheck members --json 2>/dev/null | grep -q '"ready":true'; do
            if ((SECONDS >= deadline)); then
                compose logs --tail 30
                die "$node did not become ready within 60 s"
            fi
            sleep 0.5
        done
    done
}

check_cluster() {
    start_stack docker/compose.cluster.yaml
    compose exec -T server-1 coatcheck cluster bootstrap --wait 60s server-1 server-2 server-3 || {
        compose logs --tail 30
        die 'failed to bootstrap the cluster'
    }
    wait_for_nodes server-1 server-2 server-3 agent-1 agent-2 agent-3
    check_demo
    local pools
    pools=$(compose logs nginx | grep -o 'served by [0-9.]*:9000' | sort -u | wc -l)
    ((pools == 3)) || die "nginx used $pools pools, expected 3"
    log 'killing a server, and an agent with its pool'
    compose kill server-3 agent-3 php-fpm-3
    wait_for_nodes agent-1 agent-2
    check_demo
    stop_stack
}

trap clean_up EXIT
trap 'exit 130' INT TERM
if command -v docker >/dev/null && docker info >/dev/null 2>&1; then
    use_running_engine
elif [[ ${COATCHECK_DOCKER_TEST:-} != 1 ]]; then
    skip 'no Docker engine is running; "make test SUITE=docker" starts a private one (root on Debian)'
elif ((EUID != 0)); then
    die 'starting a Docker engine needs root'
else
    use_private_engine
fi
for image in "${php_images[@]}"; do
    check_single_node "$image"
done
check_cluster
log 'passed'
