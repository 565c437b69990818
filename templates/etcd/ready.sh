#!/bin/sh
fail() { echo "$1"; exit 1; }
writes() { echo "stead.dev/writes: $*"; }
get() { timeout 4 wget -qO - "http://127.0.0.1:2381/$1" 2>&1; }
[ -e /var/lib/etcd/configured ] ||
  fail "this member has not joined, copied the data and enabled authentication yet: see the logs of both containers"
# The check is a linearizable read, so it fails on a member that lags
response=$(get health) && writes Accepted && exit
case $response in *503*)
  if get metrics | grep -qx 'etcd_server_has_leader 0'; then
    writes NoQuorum 'this member has no leader, and an election needs a majority of the members with their data'
  elif get 'health?exclude=NOSPACE' > /dev/null; then  # A full database stays reachable for deletions
    writes Refused 'the database is full: delete keys, compact and defragment it, and disarm the alarm NOSPACE'
    exit
  fi
esac
fail "this member cannot serve current data: it is stalled, lags behind the leader, has no quorum, or has an alarm"
