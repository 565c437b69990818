#!/bin/bash
# Succeeds if the server is configured and, unless it is the primary, keeps up with it. Also reports on writes.
set -euo pipefail
declare name
source /scripts/lib.sh
cd /var/lib/mysql
max_lag=${MAX_LAG:-30}
IFS=. read -r now _ < /proc/uptime
fail() { echo "$1"; exit 1; }
fall_behind() { echo "$1" | tee /tmp/behind; exit 1; }
succeed() { [[ ! -e catching-up && ! -e /tmp/behind ]] || rm -f catching-up /tmp/behind; exit 0; }
writes() { echo "stead.dev/writes: $*"; }

# For a server that is offline or has no primary. group.sh writes these statuses.
report_status() {
  local status
  status=$(< /tmp/status)
  case $status in
    'no group is running'* | 'waiting for a second member'*) writes MembersMissing "$status" ;;
    *) writes NoPrimary "$status" ;;
  esac
}

# While there is no primary, a server that was keeping up serves reads
without_primary() {
  [ ! -e catching-up ] || fail 'this server started empty, and cannot catch up until the primary is back'
  [ ! -e /tmp/behind ] || fail "$(< /tmp/behind)"
  exit 0
}

check_threads() {
  status=$(sql "SHOW REPLICA STATUS FOR CHANNEL ''" --vertical --column-names)
  [[ $status != *'Last_IO_Errno: 13114'* ]] || touch /tmp/stopped  # The primary cannot send its binary log
  problem="replication is not running$(sed -n 's/^ *Last_.*_Error\(: .\)/\1/p' <<< "$status")"
  [[ $status != *'_Running: No'* ]] || fall_behind "$problem"
  [[ $status == *'IO_Running: Yes'* ]] || fail "$problem"
}

[ -e /tmp/status ] || fail 'the server is starting'
[ -d data ] || fail "$(< /tmp/status)"
row=$(session=probe sql "SELECT @@offline_mode, @@read_only, AVG(member_state = 'UNREACHABLE') >= 0.5,
  MAX(IF(member_role = 'PRIMARY', SUBSTRING_INDEX(member_host, '.', 1), NULL)), REPLACE(@@gtid_executed, '\n', '')
  FROM performance_schema.replication_group_members")
read -r offline read_only is_minority primary gtids <<< "$row"
if [ "$offline" != 0 ]; then
  report_status
  fail "$(< /tmp/status)"
elif [ "$is_minority" = 1 ]; then
  writes MembersMissing 'this member cannot reach a majority of the group'
  fail 'this member cannot reach a majority of the group'
fi
has_joined_group || primary=$name-0
if [ "$primary" = "$HOSTNAME" ]; then
  read -r refusal 2> /dev/null < /tmp/refused-user || refusal=''
  if [ "$read_only" = 0 ]; then writes Accepted "$refusal"; else writes Refused 'read_only is set on the primary'; fi
  succeed
elif [ "$primary" = NULL ]; then
  report_status
  without_primary
fi

if ! row=$(session=primary time_limit=5 remote "${primary##*-}" \
  "SELECT GTID_SUBSET('$gtids', @@gtid_executed), REPLACE(@@gtid_executed, '\n', '')" 2> /tmp/probe-error); then
  # This name resolves while the primary is Ready. The pods of a lost node stay Ready for up to a minute.
  if has_joined_group || ! resolves "$name-primary.$NAMESPACE.svc"; then
    rm -f /tmp/unreachable
  elif [ ! -e /tmp/unreachable ]; then
    echo "$now" > /tmp/unreachable
  elif ((now - $(< /tmp/unreachable) > 60)); then
    echo "this replica cannot reach $primary: $(< /tmp/probe-error)" > /tmp/behind
  fi
  # A group elects another primary. A fixed one copies a replica if it returns empty.
  if has_joined_group; then state=NoPrimary; else state=MembersMissing; fi
  writes $state "this replica cannot reach the primary $primary"
  without_primary
fi
writes Replica
[ ! -e /tmp/unreachable ] || rm /tmp/unreachable
read -r is_subset latest <<< "$row"

if ! has_joined_group; then
  [ "$is_subset" = 1 ] || fall_behind "this replica has transactions that $primary lacks"
  [ "$(session=probe sql "SELECT COUNT(*) FROM performance_schema.replication_connection_status
    JOIN performance_schema.replication_applier_status USING (channel_name, service_state)
    WHERE channel_name = '' AND service_state = 'ON'")" = 1 ] || check_threads
fi

# Seconds_Behind_Source misses a slow receiver. Instead, the server must have the transactions that the primary had
# max_lag seconds ago, or at the first probe.
echo "$now $latest" >> /tmp/positions
mapfile -t positions < /tmp/positions
while ((${#positions[@]} > 1)) && ((now - ${positions[1]%% *} >= max_lag)); do positions=("${positions[@]:1}"); done
printf '%s\n' "${positions[@]}" > /tmp/positions
if [ "$gtids" = "$latest" ] || session=probe contains "$gtids" "${positions[0]#* }"; then succeed; fi
((now - ${positions[0]%% *} >= max_lag)) || fall_behind "this replica is catching up with $primary"
fall_behind "this replica is more than $max_lag s behind $primary"
