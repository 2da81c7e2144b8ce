#!/usr/bin/env bash
# Bootstraps a Debian root file system, unless DIRECTORY already exists:
#
#   tools/ci/debootstrap.sh RELEASE DIRECTORY [PACKAGE...]
#
# Requires root. Uses the host's apt mirror and proxy settings. DEBIAN_ARCH selects another
# architecture, whose programs the host must be able to run.
set -euo pipefail

release=$1 root=$2
shift 2
[[ ! -d $root ]] || exit 0
printf 'bootstrapping Debian %s (this takes a few minutes)\n' "$release"
# shellcheck disable=SC2016 # apt expands $(REPO_URI), not the shell
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Created-By: Packages' | head -n 1)
include=$(IFS=, && printf '%s' "$*")
rm -rf "$root.part"
mkdir -p "$(dirname "$root")"
# The private mount namespace keeps debootstrap's mounts from leaking to the host.
unshare --mount --propagation private debootstrap --variant=minbase ${include:+"--include=$include"} \
    ${DEBIAN_ARCH:+"--arch=$DEBIAN_ARCH"} "$release" "$root.part" "$mirror" >"$root.log" 2>&1 || {
    tail -n 5 "$root.log" >&2
    exit 1
}
rm "$root.log"
{ apt-config dump Acquire | grep -E '^Acquire::(http|Check-)' || true; } >"$root.part/etc/apt/apt.conf.d/90acquire"
mv "$root.part" "$root"
