#!/bin/bash
set -eu
. /scripts/common.sh
info=$(server info persistence replication)
require() { [[ $info =~ $1 ]] || { echo "INFO does not show $1"; exit 1; }; }
require '[[:space:]]loading:0'
require 'role:master|master_link_status:up'
if [ -e /data/empty ]; then  # To take over after an outage, it needs its copy on disk and a Sentinel that knows it
  require 'aof_rewrite_in_progress:0.*aof_rewrite_scheduled:0'
  [[ $info == *role:master* ]] || sentinel sentinel replicas "$NAME" | grep -x "$HOSTNAME.${domain:?}"
  rm -f /data/empty
fi
[[ $info == *slave_priority:0* ]] || exit 0
# An election that began while the primary was starting must fail, because that primary now accepts writes
views=$(for pod in "$HOSTNAME" $(other_pods); do limit=3 remote "$pod" -p 26379 sentinel master "$NAME" & done; wait)
if grep -E '[so]_down|failover_in_progress' <<< "$views"; then exit 1; fi
[ -e /run/redis/stopping ] || server config set replica-priority 100
