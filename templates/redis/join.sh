#!/bin/sh
# Finds the current primary before the server starts
set -eu
. /scripts/service.sh
trap 'exit 1' TERM
[ -p /run/redis/elected ] || mkfifo /run/redis/elected
until load; do echo "waiting: cannot read the Service $NAME"; sleep 1; done
primary=$(field statefulset.kubernetes.io/pod-name)
election=$(field redis-election)
if [ -e /data/sentinel.conf ]; then
  saved=$(sed -n 's/^sentinel monitor [^ ]* \([^.]*\).*/\1/p' /data/sentinel.conf)
  epoch=$(sed -n 's/^sentinel config-epoch [^ ]* //p' /data/sentinel.conf)
  if [ -z "$primary" ]; then  # The Service was deleted, but the volumes were retained
    primary=$saved
  elif [ "${epoch:-0}" -lt "${election:-0}" ]; then
    # This Sentinel missed an election. If the volumes were restored, all did, and none could correct the others
    sed -e "/^sentinel monitor /s/ $saved\./ $primary./" -e "/^sentinel known-replica /s/ $primary\./ $saved./" \
      -e "/^sentinel config-epoch /s/[0-9]*$/$election/" /data/sentinel.conf > /data/sentinel.new
    sync /data/sentinel.new
    mv /data/sentinel.new /data/sentinel.conf
  fi
fi
echo "${primary:-$NAME-0}" > /run/redis/primary
echo "${election:-0}" > /run/redis/election
