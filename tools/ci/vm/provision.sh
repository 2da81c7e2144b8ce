#!/usr/bin/env bash
# Turns a minimal Debian system into the virtual machine's. build.sh runs it in a chroot.
set -euo pipefail
cd /tmp

readonly PACKAGES=(
    systemd-sysv procps kmod busybox-static
    rpm policycoreutils policycoreutils-python-utils
    php-fpm php-cli php-dev gcc libc6-dev make libfcgi-bin
    runc containerd catatonit iproute2 util-linux
)
# Every change to the policy compiles all of its modules, which is slow under emulation.
readonly POLICY_MODULES=(base apache apt clock cron getty hostname lvm mta redis ssh staff unconfined unprivuser xdg xserver)

install_packages() {
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
    apt-get update
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "${PACKAGES[@]}"
    apt-get clean
}

# extract_package PACKAGE DIRECTORY avoids the package's dependencies and installation scripts.
extract_package() {
    apt-get download "$1"
    dpkg --extract "$1"_*.deb "$2"
}

install_kernel() {
    local version module
    extract_package "$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')" kernel
    version=$(ls kernel/lib/modules)
    cp -r kernel/lib/modules /usr/lib/
    cp "kernel/boot/vmlinuz-$version" /boot/vmlinuz
    depmod "$version"

    mkdir -p initramfs/{dev,root}
    cp /bin/busybox initramfs/
    install /dev/stdin initramfs/init <<<'#!/busybox sh'
    for module in $(modprobe -S "$version" --all --show-depends virtio_{pci,blk} | awk '/^insmod/ && !seen[$2]++ { print $2 }'); do
        cp "$module" initramfs/
        echo "/busybox insmod /${module##*/}" >>initramfs/init
    done
    cat >>initramfs/init <<'END'
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /sbin/init
END
    (cd initramfs && find . | busybox cpio -o -H newc) >/boot/initramfs
}

install_policy() {
    extract_package selinux-policy-default policy
    cp -r policy/etc/selinux /etc/
    printf 'SELINUX=permissive\nSELINUXTYPE=default\n' >/etc/selinux/config
    echo 'bzip-blocksize=0' >>/etc/selinux/semanage.conf
    mkdir -p /var/lib/selinux /etc/selinux/default/policy
    (cd policy/usr/share/selinux/default && semodule --noreload --priority 100 --install "${POLICY_MODULES[@]/%/.pp.bz2}")
}

# The machine boots into guest.service. The second serial port carries the output of the command, and
# the third its exit status.
install_guest_service() {
    mkdir /test
    install /dev/stdin /usr/bin/run-guest <<'END'
#!/bin/bash
stty -F /dev/ttyS1 -onlcr
options=defaults
! selinuxenabled || options=context=system_u:object_r:bin_t:s0
mount -t ext4 -o "$options" /dev/vdb /test && cd /test && bash .command
echo -n $? >/dev/ttyS2
stty -F /dev/ttyS1 onlcr # waits until the output has been sent
echo b >/proc/sysrq-trigger
END
    cat >/usr/lib/systemd/system/guest.service <<'END'
[Service]
ExecStart=/bin/bash /usr/bin/run-guest
Environment=HOME=/root SYSTEMD_PAGER= SYSTEMD_COLORS=0
SELinuxContext=unconfined_u:unconfined_r:unconfined_t:s0-s0:c0.c1023
StandardOutput=tty
TTYPath=/dev/ttyS1
Delegate=yes
END
    : >/etc/fstab
    echo 'DefaultTimeoutStartSec=infinity' >>/etc/systemd/system.conf
    systemctl disable containerd php8.2-fpm
    systemctl mask ldconfig systemd-{journal-catalog-update,random-seed,binfmt}
    rm -r /etc/systemd/system/timers.target.wants
}

# The bind mount leaves out /dev, /proc and /sys, which belong to the host.
label_files() {
    mkdir root
    mount --bind / root
    setfiles -m -F -r /tmp/root /etc/selinux/default/contexts/files/file_contexts /tmp/root
}

install_packages
install_kernel
install_policy
install_guest_service
label_files
