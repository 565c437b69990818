#!/bin/sh
# Runs at each boot of a systemd host. The first boot installs the package and starts a StatefulSet. The second checks
# that the StatefulSet restarts automatically and survives an upgrade.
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
    dpkg --install /trial/release/stead_*_amd64.deb
    ! systemctl --quiet is-enabled stead || fail "the service is enabled by default"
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

systemctl is-active stead || fail "stead was not started at boot"
ready
[ "$(starts)" = 4 ] || fail "two containers should have started twice, and there are $(starts) starts"
[ "$(cat /var/lib/stead/volumes/*/data/stops | wc -l)" = 2 ] || fail "a preStop hook did not reach db-0 at shutdown"
running=$(pods)
old=$(systemctl show --property MainPID stead)
dpkg --install /trial/upgrade/stead_*.deb
[ "$(systemctl show --property MainPID stead)" != "$old" ] || fail "the old stead still runs"
[ "$(pods)" = "$running" ] || fail "the upgrade restarted pods"
systemctl stop stead
systemctl start stead
[ "$(pods)" = "$running" ] || fail "pods have not outlived a restart"
dpkg --purge stead
! systemctl --quiet is-active stead || fail "it still runs"
! grep -l shim /proc/[0-9]*/cmdline 2> /dev/null || fail "pods are still running after removal"
[ "$(starts)" = 4 ] || fail "volume data was lost"
echo "SECOND START DONE"
