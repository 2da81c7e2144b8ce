#!/usr/bin/env bash
# Builds thread-safe PHP, which Debian does not package, from Debian's source package. Called inside
# a chroot by tools/ci/matrix/run.sh.
#
#   tools/ci/matrix/build-zts.sh PREFIX
set -euo pipefail

prefix=$1
cd "$(mktemp -d)"

# Separate package lists leave the chroot's own unchanged.
mkdir -p lists/partial
sed 's/^deb /deb-src /' /etc/apt/sources.list >sources.list
apt=(apt-get -o "Dir::Etc::SourceList=$PWD/sources.list" -o "Dir::State::Lists=$PWD/lists" -o APT::Sandbox::User=root)
"${apt[@]}" update
# Debian's patches are for its own layout and build system.
"${apt[@]}" source --download-only php8.4
tar --extract --strip-components 1 --file php8.4_*.orig.tar.xz

# The first line is what FrankenPHP requires; the extensions are those that the suites need.
CFLAGS=-O0 ./configure --prefix "$prefix" \
    --enable-zts --enable-embed --disable-zend-signals --enable-zend-max-execution-timers \
    --disable-all --disable-phpdbg --disable-mbregex --with-{iconv,libxml,openssl,zlib} \
    --enable-{ctype,dom,filter,mbstring,pcntl,posix,session,tokenizer,xml,xmlwriter}
make --jobs "$(nproc)"
make install
printf 'include_path = .:/usr/share/php\n' >"$prefix/lib/php.ini"
