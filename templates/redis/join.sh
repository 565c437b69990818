#!/bin/sh
# Finds the current primary before the server starts
set -eu
. /scripts/service.sh
trap 'exit 1' TERM
[ -p /run/redis/elected ] || mkfifo /run/redis/elected
until load; do echo "waiting: cannot read the Service $NAME"; sleep 1; done
primary=$(field statefulset.kubernetes.io/pod-name)
election=$(field redis-election)
if [ -z "$primary" ] && [ -e /data/sentinel.conf ]; then  # The Service was deleted, but the volumes were retained
  primary=$(sed -n 's/^sentinel monitor [^ ]* \([^.]*\).*/\1/p' /data/sentinel.conf)
fi
echo "${primary:-$NAME-0}" > /run/redis/primary
echo "${election:-0}" > /run/redis/election
