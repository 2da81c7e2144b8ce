#!/usr/bin/env bash
# Builds the images of the pod tests, and saves them in an archive.
#
#   tests/dist/kubernetes/images.sh ARCHIVE
set -euo pipefail
cd "$(dirname "$0")/../../.."
# shellcheck source=docker/engine.sh
source docker/engine.sh

trap clean_up_engine EXIT
trap 'exit 130' INT TERM
COATCHECK_DOCKER_TEST=1 select_engine
build_product_images
docker build "${build_flags[@]}" -t localhost/coatcheck-site:1 tests/dist/kubernetes/site
tar -ch -C "$(dirname "$(command -v catatonit)")" catatonit |
    docker import --change 'ENTRYPOINT ["/catatonit", "-P"]' - localhost/coatcheck-pause:1
# An upgrade changes from one tag to the other.
docker tag coatcheck localhost/coatcheck:1
docker tag coatcheck localhost/coatcheck:2
docker save --output "$1" localhost/coatcheck{:1,:2,-site:1,-pause:1}
