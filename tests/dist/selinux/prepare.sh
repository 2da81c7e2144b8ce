#!/usr/bin/env bash
# Builds the extension for the machine's PHP, and a package to upgrade to. run.sh runs this in a chroot
# of the machine's system, which is much faster than emulation.
set -euo pipefail
cd /tmp

build_extension() (
    tar -xzf /test/php_coatcheck-*-src.tgz
    cd php_coatcheck-*-src
    phpize
    ./configure CFLAGS=-O0
    make -j "$(nproc)"
    cp modules/coatcheck.so /test/
)

# The next release has the same files and scripts, and one more path in its module, by which guest.sh
# can tell the two modules apart.
build_upgrade_package() {
    local packages=(/test/*.rpm)
    mkdir tree
    rpm2archive - <"${packages[0]}" | tar -xz -C tree
    mkdir -p tree/usr/share/selinux/packages
    echo '(filecon "/upgraded" any (system_u object_r coatcheck_var_lib_t ((s0) (s0))))' >>tree/usr/share/selinux/packages/coatcheck.cil
    rpm --query --package "${packages[0]}" --queryformat 'Name: %{NAME}
Version: %{VERSION}
Release: %{RELEASE}.next
Summary: %{SUMMARY}
License: %{LICENSE}
AutoReqProv: no
%%description
%%post\n%{POSTIN}
%%preun\n%{PREUN}
%%postun\n%{POSTUN}
%%files
%%config(noreplace) /etc/coatcheck/coatcheck.toml
' >upgrade.spec
    find tree/usr -type f -printf '/usr/%P\n' >>upgrade.spec
    rpmbuild -bb --buildroot /tmp/tree --define '_tmppath /tmp' --define '_binary_payload w0.ufdio' \
        --define '_build_id_links none' upgrade.spec
    cp rpmbuild/RPMS/*/*.rpm /test/upgrade.rpm
}

build_extension
build_upgrade_package
