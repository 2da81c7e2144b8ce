# nfpm configuration for the daemon. tools/deb/build.sh stages the files.
name: coatcheck
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: web
priority: optional
maintainer: The coatcheck authors
homepage: https://github.com/coatcheck/coatcheck
license: Apache-2.0
description: |
  session, lock and cache server for PHP
  coatcheck is a sidecar for php-fpm. PHP connects over a Unix socket, using the
  php-coatcheck extension or the Composer packages.
depends: [systemd]
recommends: [php-coatcheck]
contents:
  - {src: tree/usr, dst: /usr, type: tree}
  - {src: tree/lib, dst: /lib, type: tree}
  - {src: tree/etc, dst: /etc, type: config|tree}
scripts:
  postinstall: postinst
  preremove: prerm
  postremove: postrm
