#!/bin/sh
# Usage: build.sh [configure options]
#
# Builds $MODULES_DIR/coatcheck.so (default: modules/) for the PHP that $PHP_CONFIG describes.
# The build is incremental and runs out of tree, in $BUILD_TREE (default: build-tree/). The tree is
# recreated when its path, the PHP version, the options or config.m4 change.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
tree=${BUILD_TREE:-$here/build-tree}
modules=${MODULES_DIR:-$here/modules}
php_config=${PHP_CONFIG:-php-config}
phpize=${PHPIZE:-phpize}

for tool in "$php_config" "$phpize" make cc; do
	command -v "$tool" >/dev/null || {
		echo "build.sh: $tool is missing; run 'tools/dev/install.sh build'" >&2
		exit 1
	}
done

# Serialize concurrent builds, except on macOS, which has no flock.
mkdir -p "$modules"
if command -v flock >/dev/null; then
	exec 9>"$modules/.build.lock"
	flock 9
fi

stamp="$tree $("$php_config" --version) $("$php_config" --extension-dir) $* $(cksum <"$here/config.m4")"
if [ "$(cat "$tree/.stamp" 2>/dev/null)" != "$stamp" ]; then
	rm -rf "$tree"
	mkdir -p "$tree"
fi
cd "$here"
for source in config.m4 ./*.[ch] src/*.[ch] src/*/*.[ch]; do
	if ! cmp -s "$source" "$tree/$source"; then
		mkdir -p "$tree/$(dirname "$source")"
		cp "$source" "$tree/$source"
	fi
done
cd "$tree"

if [ ! -f .stamp ]; then
	if ! "$phpize" >build.log 2>&1 || ! ./configure --with-php-config="$(command -v "$php_config")" "$@" >>build.log 2>&1; then
		tail -n 30 build.log >&2
		exit 1
	fi
	echo "$stamp" >.stamp
fi
make -s coatcheck.la >build.log 2>&1 || {
	cat build.log >&2
	exit 1
}
grep -B2 -A6 'warning:' build.log >&2 || true

# Replace atomically: overwriting the file in place would crash workers that have it mapped.
cp .libs/coatcheck.so "$modules/.coatcheck.so.new"
mv -f "$modules/.coatcheck.so.new" "$modules/coatcheck.so"
echo "built $modules/coatcheck.so for PHP $("$php_config" --version)"
