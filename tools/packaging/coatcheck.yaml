# nfpm configuration for the daemon. build.sh stages the files.
name: coatcheck
arch: ${ARCH}
version: ${VERSION}
section: web
priority: optional
maintainer: The coatcheck authors
homepage: https://github.com/coatcheck/coatcheck
license: Apache-2.0
description: |
  session, lock and cache server for PHP
  coatcheck is a sidecar for php-fpm. PHP connects over a Unix socket, using the
  php-coatcheck extension or the Composer packages.
contents:
  - {src: tree/usr, dst: /usr, type: tree}
  - {dst: /etc/coatcheck, type: dir}
  - {src: tree/etc/coatcheck/coatcheck.toml, dst: /etc/coatcheck/coatcheck.toml, type: config|noreplace}
  - {src: apk/coatcheck.initd, dst: /etc/init.d/coatcheck, file_info: {mode: 0755}, packager: apk}
  - {src: apk/coatcheck.logrotate, dst: /etc/logrotate.d/coatcheck, packager: apk}
overrides:
  deb:
    depends: [systemd, passwd, procps] # the unit reloads with /bin/kill
    recommends: [php-coatcheck]
    scripts:
      postinstall: deb/coatcheck.postinst
      preremove: deb/coatcheck.prerm
      postremove: deb/coatcheck.postrm
  rpm:
    # httpd-filesystem creates the user apache. php-fpm depends on it for the same reason.
    depends: [systemd, httpd-filesystem, shadow-utils]
    scripts:
      postinstall: rpm/coatcheck.postinst
      preremove: rpm/coatcheck.prerm
      postremove: rpm/coatcheck.postrm
  apk:
    scripts:
      preinstall: apk/coatcheck.preinst
rpm:
  buildhost: localhost
