# Sets up new network and mount namespaces for tests, and prints the PID of the process that holds them.

# stead records the sysctls of its network here.
mkdir -p /run/stead
mount -t tmpfs -o mode=755 run /run/stead

# sysfs lists the interfaces of the namespace that mounted it.
new=/run/stead/sys
mkdir $new
mount -t sysfs sysfs $new
for dir in fs/cgroup fs/bpf fs/selinux kernel/debug kernel/security kernel/tracing; do
    if mountpoint -q /sys/$dir; then mount --rbind /sys/$dir $new/$dir; fi
done
umount --lazy /sys
mount --move $new /sys
rmdir $new

# A node needs an address and a default route. This bridge has no ports, so the route leads nowhere.
ip link set lo up
ip link add eth0 type bridge
ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1

# Lookups are refused at once, instead of timing out.
if [ -e /etc/resolv.conf ]; then
    (umask 022 && echo 'nameserver 192.0.2.2' > "$STEAD_TEST_NETWORK/resolv.conf")
    mount --bind "$STEAD_TEST_NETWORK/resolv.conf" /etc/resolv.conf
fi

trap '' HUP
setsid sleep infinity > /dev/null 2>&1 &
echo $!
