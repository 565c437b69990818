#!/bin/sh
# Routes the Service to the primary that the local Sentinel reports
set -eu
. /scripts/service.sh
# The highest epoch wins. The resourceVersion prevents overwriting a concurrent update
route() {
  load || return 1
  last=$(field redis-election)
  [ "$2" -gt "${last:--1}" ] || return 0
  request -o /dev/null -X PATCH -H 'Content-Type: application/merge-patch+json' -d '{
      "metadata": {"resourceVersion": "'"$(field resourceVersion)"'", "annotations": {"redis-election": "'"$2"'"}},
      "spec": {"selector": {"statefulset.kubernetes.io/pod-name": "'"$1"'"}}}' || return 1
  echo "writes go to $1 (election $2)"
}
exec 3<> /run/redis/elected
while read -r primary election <&3; do
  until route "$primary" "$election"; do sleep 0.2; done
done &
trap 'while [ -e /run/redis/sentinel.sock ]; do sleep 0.2; done; exit 0' TERM  # Records a handover first
wait
