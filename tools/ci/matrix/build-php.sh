#!/usr/bin/env bash
# Builds a variant of PHP that Debian does not package, from Debian's source package: thread-safe, or
# linked against musl. Called inside a chroot by tools/ci/matrix/run.sh.
#
#   tools/ci/matrix/build-php.sh zts|musl PREFIX
set -euo pipefail

variant=$1 prefix=$2
cd "$(mktemp -d)"

# Separate package lists leave the chroot's own unchanged.
mkdir -p lists/partial
sed 's/^deb /deb-src /' /etc/apt/sources.list >sources.list
apt=(apt-get -o "Dir::Etc::SourceList=$PWD/sources.list" -o "Dir::State::Lists=$PWD/lists" -o APT::Sandbox::User=root)
"${apt[@]}" update
# Debian's patches are for its own layout and build system.
"${apt[@]}" source --download-only php8.4
tar --extract --strip-components 1 --file php8.4_*.orig.tar.xz

# Each variant has only the extensions that its suites need.
export CFLAGS=-O0
options=(--prefix "$prefix" --disable-{all,phpdbg} --enable-{ctype,filter,pcntl,posix})
case $variant in
    zts)
        # The first line is what FrankenPHP requires.
        options+=(--enable-zts --enable-embed --disable-zend-signals --enable-zend-max-execution-timers
            --disable-mbregex --with-{iconv,libxml,openssl,zlib}
            --enable-{dom,mbstring,session,tokenizer,xml,xmlwriter})
        ;;
    musl)
        # PHP needs the kernel's headers, which musl-gcc does not search.
        mkdir kernel
        ln -s /usr/include/{linux,asm-generic,"$(gcc -dumpmachine)"/asm} kernel
        export CC=musl-gcc CFLAGS="$CFLAGS -isystem $PWD/kernel"
        # As on Alpine, session is a shared module.
        options+=(--build "$(uname -m)-linux-musl" --enable-session=shared)
        ;;
esac
./configure "${options[@]}"
make --jobs "$(nproc)"
make install
printf 'include_path = .:/usr/share/php\n' >"$prefix/lib/php.ini"
