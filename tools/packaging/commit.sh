#!/bin/sh
# Prints the commit for `coatcheck --version`, or nothing if this is not a Git checkout. Unlike Go's
# -buildvcs, it lets the build succeed where Git refuses a checkout that belongs to another user.
cd "$(dirname "$0")/../.." || exit
[ ! -e .git ] || git describe --always --dirty --abbrev=12 --exclude='*' 2>/dev/null || true
