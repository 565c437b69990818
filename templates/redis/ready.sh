#!/bin/bash
set -eu
. /scripts/common.sh
fail() { echo "$*"; exit 1; }
writes() { echo "stead.dev/writes: $*"; }
load() {
  info=$(timeout 5 redis-cli -e --user "${member:?}" -s /run/redis/redis.sock \
    info persistence replication memory 2>&1) || fail "the server does not respond${info:+: $info}"
}
# Empty servers start once a replica with data has taken over
report_absent_primary() {
  [ -e /data/empty ] || writes MembersMissing "this replica cannot reach the primary $primary"
}
# The field exists only if writes need replicas
lacks_replicas() {
  local replicas needed
  replicas=$(field min_slaves_good_slaves "$info") && ((replicas < ${servers:?} - 1)) &&
    needed=$(server config get min-replicas-to-write) && ((replicas < ${needed##*$'\n'}))
}
is_full() {
  [[ $info =~ used_memory:([0-9]+).*maxmemory:([1-9][0-9]*).*policy:noeviction.*not_counted_for_evict:([0-9]+) ]] &&
    ((BASH_REMATCH[1] - BASH_REMATCH[3] >= BASH_REMATCH[2]))
}
report_primary() {
  if [[ $info == *aof_last_write_status:err* ]]; then
    writes Refused 'the primary cannot write to its volume'
  elif is_full; then
    writes Refused 'the data has reached maxmemory: delete keys, or raise --memory'
  elif [ -e /run/redis/stopping ]; then
    writes NoPrimary 'the primary is stopping'
  elif lacks_replicas; then
    writes MembersMissing 'the primary has fewer current replicas than min-replicas-to-write'
  else
    writes Accepted
  fi
}
# A replica must reach the primary's current offset within three seconds
check_lag() {
  local target behind
  if ! target=$(field master_repl_offset "$(limit=3 remote "$primary" info replication)"); then
    report_absent_primary
    [[ ! -e /data/empty && ! -e /data/lagging && $(field master_last_io_seconds_ago "$info") -le 10 ]] ||
      fail "the primary $primary does not respond, so this replica may be outdated"
    return
  fi
  for _ in {0..6}; do
    behind=$((target - $(field master_repl_offset "$info")))
    [ $behind -gt 0 ] || return 0
    sleep 0.5
    load
  done
  [ -e /data/lagging ] || { touch /data/lagging; sync /data; }
  fail "this replica lags more than 3 seconds behind the primary $primary"
}

[ ! -e /run/redis/damaged ] || fail "the append-only file is damaged, and there is no primary to copy from:" \
  "start the other servers, restore a backup, or repair it as docs/databases/redis.md describes"
load
[[ $info == *[[:space:]]loading:0* ]] || fail "the server is loading its data"
if primary=$(field master_host "$info"); then
  primary=${primary%%.*}
  [[ $info == *master_sync_in_progress:0* ]] || fail "this replica is copying the data of the primary $primary"
  if [[ $info != *master_link_status:up* ]]; then
    report_absent_primary
    fail "this replica is waiting for the primary $primary; if that pod's node is lost, run: stead node off NODE"
  fi
  writes Replica
  check_lag
else
  report_primary
fi
[ ! -e /data/lagging ] || { rm -f /data/lagging; sync /data; }
if [ -e /data/empty ]; then  # To take over after an outage, it needs its copy on disk and a Sentinel that knows it
  [[ $info == *aof_rewrite_in_progress:0*aof_rewrite_scheduled:0*aof_last_bgrewrite_status:ok* ]] ||
    fail "this replica has not written its copy to the volume yet"
  [[ $info == *role:master* || $(sentinel sentinel replicas "$NAME") == *"$HOSTNAME.${domain:?}"* ]] ||
    fail "the Sentinel has not discovered this replica yet"
  rm -f /data/empty
  sync /data
fi
[[ $info == *slave_priority:0* ]] || exit 0
# An election that began while the primary was starting must fail, because that primary now accepts writes
views=$(for pod in "$HOSTNAME" $(other_pods); do limit=3 remote "$pod" -p 26379 sentinel master "$NAME" & done; wait)
[[ ! $views =~ [so]_down|failover_in_progress ]] || fail "a Sentinel cannot reach the primary, or is replacing it"
[ -e /run/redis/stopping ] || server config set replica-priority 100
