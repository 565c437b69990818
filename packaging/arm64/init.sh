#!/bin/busybox sh
# shellcheck shell=sh
# The virtual machine's init. It runs first in the initrd, then on the disk.
set -eu

export PATH=/usr/local/bin:/bin
/bin/busybox mount -t proc proc /proc
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
if [ ! -d /trial ]; then
    modprobe -a virtio_pci virtio_blk virtio_net crc32c_generic ext4 overlay
    mount -t ext4 /dev/vda /disk
    exec switch_root /disk /init
fi
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t tmpfs run /run
hostname arm
echo '127.0.0.1 localhost' > /etc/hosts
ip link set lo up
ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1

cd /trial
if sh guest.sh < /dev/null; then
    echo PASSED
else
    tail -n 40 /var/lib/stead/stead.log || :
    timeout 60 stead why || :
fi 2>&1 | cat
poweroff -f
