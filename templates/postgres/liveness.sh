#!/bin/sh
patroni() { curl -sk -m 5 -o /dev/null -w '%{http_code}' "https://localhost:8008/$1"; }
# 503 means that Patroni's main loop hangs. No response is normal while Patroni starts
[ "$(patroni liveness)" != 503 ] || exit 1
# When all servers start at once, Patroni may configure a standby without primary_conninfo, which needs a restart.
# Skip the restart while there is no leader, because it would delay the election
[ ! -e /data/current/standby.signal ] || grep -q ^primary_conninfo /data/current/postgresql.conf ||
  [ "$(patroni replica)" != 200 ] ||
  ! curl -sk -m 5 https://localhost:8008/cluster | grep -q '"role": "leader", "state": "running"'
