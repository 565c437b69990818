#!/bin/sh
# On a machine with systemd, at each of its starts: the first time the package is installed and a set runs; then that set
# must have come back by itself, and outlives an upgrade.
set -eu

fail() {
    echo "FAILED: $*"
    journalctl --no-pager --unit stead --lines 40
    exit 1
}
pods() { stead get pods -o jsonpath='{range .items[*]}{.metadata.uid} {.status.containerStatuses[*].containerID}{"\n"}{end}'; }
starts() { cat /var/lib/stead/volumes/*/data/starts | wc -l; }
ready() { stead rollout status statefulset/db --timeout=170s; }

if [ ! -e /usr/bin/stead ]; then
    dpkg --install /trial/stead.deb
    ! systemctl --quiet is-enabled stead || fail "it starts before somebody wants it to"
    systemctl enable --now stead
    stead image import /trial/busybox.tar
    stead apply -f /trial/set.yaml
    ready
    # The pods must stop gracefully at the shutdown that follows, although stead is stopped.
    systemctl stop stead
    sync
    echo "FIRST START DONE"
    exit
fi

systemctl is-active stead || fail "stead was not started with the machine"
ready
[ "$(starts)" = 4 ] || fail "two containers should have started twice, and there are $(starts) starts"
[ "$(cat /var/lib/stead/volumes/*/data/stops | wc -l)" = 2 ] || fail "a preStop hook did not reach db-0 at shutdown"
running=$(pods)
old=$(systemctl show --property MainPID stead)
dpkg --install /trial/upgrade.deb
[ "$(systemctl show --property MainPID stead)" != "$old" ] || fail "the old stead still runs"
[ "$(pods)" = "$running" ] || fail "the upgrade has touched pods"
systemctl stop stead
systemctl start stead
[ "$(pods)" = "$running" ] || fail "pods have not outlived a restart"
dpkg --purge stead
! systemctl --quiet is-active stead || fail "it still runs"
! grep -l shim /proc/[0-9]*/cmdline 2> /dev/null || fail "pods run without their program"
[ "$(starts)" = 4 ] || fail "the data of volumes is gone"
echo "SECOND START DONE"
