#!/bin/sh
# Tests installing, using, upgrading (with running pods) and removing the package of format $1, deb or rpm, on Debian
# without systemd. /trial holds the packages, an image and a manifest.
set -eu

fail() {
    echo "FAILED: $*" >&2
    [ ! -e /var/lib/stead/stead.log ] || tail -n 20 /var/lib/stead/stead.log >&2
    exit 1
}
pods() { stead get pods -o jsonpath='{range .items[*]}{.metadata.uid} {.status.containerStatuses[*].containerID}{"\n"}{end}'; }
starts() { cat /var/lib/stead/volumes/*/data/starts | wc -l; }

echo "-- $(. /etc/os-release && echo "$PRETTY_NAME"): install the $1 package"
if [ "$1" = rpm ]; then
    # Make this root look like that of an RPM distribution.
    rm /usr/bin/dpkg*
    rpmbuild --quiet --define '_topdir /tmp' -bb /trial/shell.spec
    rpm --install /tmp/RPMS/noarch/shell-*.rpm
fi
# The roots of container images exclude documentation.
rm -f /etc/dpkg/dpkg.cfg.d/excluded
sh /trial/release/install.sh /trial/release
sh /trial/contents.sh /usr
sh /trial/use.sh
running=$(pods)
[ "$(starts)" = 2 ] || fail "two containers write a line each, and there are $(starts)"

echo "-- upgrade"
echo '# mine' >> /etc/stead/stead.yaml
sh /trial/release/install.sh /trial/upgrade | tee /tmp/output
grep -q 'stead stop && stead up --detach' /tmp/output || fail "the upgrade printed no restart hint"
[ "$(pods)" = "$running" ] || fail "the upgrade restarted pods"
stead stop
stead up --detach
[ "$(pods)" = "$running" ] || fail "the new stead has not taken over the pods that run"
stead exec db-0 -- true
grep -q '# mine' /etc/stead/stead.yaml || fail "the upgrade has replaced settings that were changed"

echo "-- remove"
if [ "$1" = rpm ]; then rpm --erase stead; else dpkg --remove stead; fi | tee /tmp/output
[ ! -e /usr/bin/stead ] || fail "the binary was not removed"
[ "$(starts)" = 2 ] || fail "volume data was lost"
! grep -l shim /proc/[0-9]*/cmdline 2> /dev/null || fail "pods are still running after removal"
[ "$1" = rpm ] || dpkg --purge stead | tee /tmp/output
grep -q 'rm -r /var/lib/stead' /tmp/output || fail "the purge did not print the data directory"
[ "$(starts)" = 2 ] || fail "a purge has deleted volumes"
