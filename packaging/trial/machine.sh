#!/bin/sh
# Runs a script in the root directory $1, with its own PID, mount and network namespaces and cgroups. All its
# processes and resources are cleaned up when it exits.
set -eu

root=$1
shift
mounts=$(awk '/ - cgroup2? / { print $5 }' /proc/self/mountinfo)
name=stead-trial-$$
remove() {
    for mount in $mounts; do
        [ ! -d "$mount/$name" ] || find "$mount/$name" -depth -type d -exec rmdir {} \;
    done
}
trap remove EXIT
trap 'exit 1' HUP INT TERM
for mount in $mounts; do
    [ -d "$mount/$name" ] || mkdir "$mount/$name"
    # In cgroup v2, a parent must enable controllers for its children. In v1, a new cpuset has no CPUs.
    for controller in cpu cpuset io memory pids; do
        [ ! -f "$mount/cgroup.subtree_control" ] || echo "+$controller" > "$mount/cgroup.subtree_control" || :
    done 2> /dev/null
    for file in cpuset.cpus cpuset.mems; do
        [ ! -f "$mount/tasks" ] || [ ! -f "$mount/$file" ] || cat "$mount/$file" > "$mount/$name/$file"
    done
done

# shellcheck disable=SC2016
unshare --mount --net --uts --ipc --pid --fork --kill-child sh -eu -c '
    root=$1 name=$2 mounts=$3
    shift 3
    mount --bind "$root" "$root"
    cd "$root"
    mkdir -p dev proc run sys tmp trial/host
    mount -t proc proc proc
    mount -t sysfs sys sys
    mount --rbind /dev dev
    mount -t tmpfs run run
    mount -t tmpfs cgroup sys/fs/cgroup
    for mount in $mounts; do
        mkdir -p ".$mount"
        mount --bind "$mount/$name" ".$mount"
    done
    ip link set lo up
    # Service IPs are reached through the default route.
    ip link add eth0 type bridge
    ip address add 192.0.2.2/24 dev eth0
    ip link set eth0 up
    ip route add default via 192.0.2.1
    hostname machine
    # Use pivot_root, because entering a mount namespace, as pods do, would undo a chroot.
    cp "$(command -v busybox)" trial
    pivot_root . trial/host
    exec /trial/busybox sh -c "/trial/busybox umount -l /trial/host; exec \"\$@\"" sh "$@"
' sh "$root" "$name" "$mounts" "$@"
