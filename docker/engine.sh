# shellcheck shell=bash
# Selects a Docker engine and builds the images, for the suites docker and kubernetes. Source it in
# the repository's root, and call clean_up_engine on exit.
#
# Uses the running Docker engine if there is one; GO_IMAGE and PHP_IMAGE override the base images.
# Otherwise COATCHECK_DOCKER_TEST=1 starts a private engine, which requires root on Debian. Its base
# images come from debootstrap, and are cached with its layers in ~/.cache/coatcheck/docker. Without
# either, the script exits with status 77 (skipped).

readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/coatcheck/docker

work='' engine_pid=''
build_flags=()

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

# start_engine WRAPPER... -- FLAG... starts dockerd under WRAPPER and waits until it responds.
start_engine() {
    local -a wrapper=()
    while [[ $1 != -- ]]; do
        wrapper+=("$1")
        shift
    done
    shift
    rm -f "$work/docker.pid"
    "${wrapper[@]}" dockerd --data-root "$cache/engine" --exec-root "$work/exec" --pidfile "$work/docker.pid" \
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

clean_up_engine() {
    stop_engine
    [[ -z $work ]] || rm -rf "$work"
}

# import_base_image RELEASE creates coatcheck-base:RELEASE, unless it exists.
import_base_image() {
    ! docker image inspect "coatcheck-base:$1" >/dev/null 2>&1 || return 0
    tools/ci/debootstrap.sh "$1" "$cache/$1"
    tar -C "$cache/$1" --exclude='*.deb' -c . | docker import - "coatcheck-base:$1"
}

# use_private_engine builds on the host's network, and changes none of its settings.
use_private_engine() {
    tools/dev/install.sh build docker
    work=$(mktemp -d "${TMPDIR:-/tmp}/coatcheck-docker.XXXXXX")
    export DOCKER_HOST=unix://$work/docker.sock
    mkdir -p "$cache"
    exec 9<"$cache"
    flock 9 # concurrent runs share the layers
    start_engine -- --iptables=false --ip-forward=false --bridge=none
    docker image prune --force --filter until=24h >/dev/null
    import_base_image trixie
    build_go_image
    GO_IMAGE=coatcheck-go PHP_IMAGE=coatcheck-base:trixie
    build_flags=(--network=host)
}

use_running_engine() {
    GO_IMAGE=${GO_IMAGE:-$(sed -n 's/^ARG GO_IMAGE=//p' docker/Dockerfile)}
    PHP_IMAGE=${PHP_IMAGE:-$(sed -n 's/^ARG PHP_IMAGE=//p' docker/php-fpm.Dockerfile)}
    local image
    for image in "$GO_IMAGE" "$PHP_IMAGE"; do
        docker image inspect "$image" >/dev/null 2>&1 || docker pull -q "$image" ||
            skip "cannot pull $image; set GO_IMAGE and PHP_IMAGE to use other base images"
    done
}

select_engine() {
    if command -v docker >/dev/null && docker info >/dev/null 2>&1; then
        use_running_engine
    elif [[ ${COATCHECK_DOCKER_TEST:-} != 1 ]]; then
        skip 'no Docker engine is running; "make test SUITE=docker" starts a private one (root on Debian)'
    elif ((EUID != 0)); then
        die 'starting a Docker engine needs root'
    else
        use_private_engine
    fi
}

# build_product_images builds coatcheck and coatcheck-php-fpm:default.
build_product_images() {
    build_image coatcheck --build-arg "GO_IMAGE=$GO_IMAGE" --build-arg "GOPROXY=$(go env GOPROXY)" \
        --build-arg COMMIT=test -f docker/Dockerfile
    build_image coatcheck-php-fpm:default --build-arg "PHP_IMAGE=$PHP_IMAGE" -f docker/php-fpm.Dockerfile
}
