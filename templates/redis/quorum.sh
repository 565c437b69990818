#!/bin/bash
# Keeps min-replicas-to-write at half of the servers, so that a primary without a majority rejects writes. A growing
# database keeps its former rule until it has a replica to spare. /data/servers records the number that the rule is for,
# so only a lower --replicas relaxes it
set -u
. /scripts/common.sh

# A replica also adopts the rule of a primary that has seen the growth
has_grown() {
  local primary rule
  primary=$(elected 2> /dev/null) && rule=$(remote "$primary" config get min-replicas-to-write) || return
  [[ $primary != "$HOSTNAME" && ${rule##*$'\n'} == $((servers / 2)) ]] ||
    (($(remote "$primary" info replication | grep -c 'state=online,offset=[1-9]') > servers / 2))
}

step() {
  local recorded
  read -r servers < /scripts/replicas && read -r recorded < /data/servers || return
  # handover.sh has its own rule
  [[ $servers != "$recorded" && ! -e /run/redis/stopping ]] || return 0
  ((servers < recorded)) || has_grown || return 0
  server config set min-replicas-to-write $((servers / 2)) &> /dev/null || return
  record_servers
  echo "writes need $((servers / 2)) of $((servers - 1)) replicas"
}

while sleep 2; do step; done
