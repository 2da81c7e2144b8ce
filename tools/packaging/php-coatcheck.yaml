# nfpm configuration for the PHP extension. build.sh stages the files.
name: php-coatcheck
arch: ${ARCH}
version: ${VERSION}+${DISTRIBUTION}
version_schema: none
section: php
priority: optional
maintainer: The coatcheck authors
homepage: https://github.com/coatcheck/coatcheck
license: Apache-2.0
description: |
  coatcheck extension for PHP ${PHP_VERSION}
  Provides the "coatcheck" session handler, locks and a key-value API.
depends: ["${PHP_API}", "php${PHP_VERSION}-common", libc6]
recommends: [coatcheck]
contents:
  - {src: tree/usr, dst: /usr, type: tree}
  - {src: tree/etc, dst: /etc, type: config|tree}
scripts:
  postinstall: deb/php-coatcheck.postinst
  preremove: deb/php-coatcheck.prerm
  postremove: deb/php-coatcheck.postrm
