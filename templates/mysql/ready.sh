#!/bin/bash
# Succeeds if the server is configured and, as a replica, follows the primary.
set -euo pipefail
source /scripts/lib.sh
fail() { echo "$1"; exit 1; }

[ -e /tmp/status ] || fail 'the server is starting'
[ -d /var/lib/mysql/data ] || fail "$(< /tmp/status)"
state=$(sql 'SELECT @@offline_mode, @@gtid_executed')
[ "${state:0:1}" = 0 ] || fail "$(< /tmp/status)"
if is_primary; then exit 0; fi
# While the primary is down, replicas keep serving reads
is_subset=$(remote 0 "SELECT GTID_SUBSET('${state:2}', @@gtid_executed)" 2> /dev/null) || exit 0
[ "$is_subset" = 1 ] || fail "this replica has transactions that ${HOSTNAME%-*}-0 lacks"
status=$(sql 'SHOW REPLICA STATUS' --vertical --column-names)
[[ $status == *'IO_Running: Yes'*'SQL_Running: Yes'* ]] ||
  fail "replication is not running$(sed -n 's/^ *Last_.*_Error\(: .\)/\1/p' <<< "$status")"
