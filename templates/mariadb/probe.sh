#!/bin/bash
# Usage: probe.sh live|synced|ready
probe=$1
writes() { [ "$probe" != ready ] || echo "stead.dev/writes: $*"; }

if [ "$1" = ready ] && [ ! -e /tmp/configured ]; then
  status=$(cat /tmp/status 2> /dev/null) || status='the server is starting'
  case $status in  # start.sh writes these, and ranks a volume without a complete copy below -1
    'waiting: no member is running'*) [[ $(< /tmp/state) == -[23]\ * ]] || writes MembersMissing "${status#*: }" ;;
    'waiting: the files are damaged'*) writes NoPrimary "${status#*: }" ;;
  esac
  echo "$status"
  exit 1
fi
source /scripts/session.sh
# shellcheck disable=SC2034
[ "$1" = synced ] || session=$1
query="SET wsrep_sync_wait = 0; SHOW GLOBAL VARIABLES LIKE 'read_only'; SHOW STATUS LIKE 'wsrep_local_state'"
status=$(ask local "$query") || { status=$(mariadb -NBe "$query") && open_session local mariadb -NB; }
case ${status##*$'\t'} in
  2 | 4) ;;  # Donor or synced: a donor keeps serving clients
  0)
    writes MembersMissing 'this member is not connected to a majority'
    echo 'this member is not connected to a majority'
    exit 1 ;;
  *) [ "$1" = live ] || { echo 'this member is not synced'; exit 1; } ;;
esac
# Flow control limits the lag of a synced member, but not of a donor or of one that a backup has locked
if [[ $1 == ready && $status == *2 ]] &&
  ! timeout 5 mariadb -e 'SET wsrep_sync_wait = 1; SELECT 1 FROM mysql.wsrep_cluster' &> /dev/null; then
  echo 'this member lags by more than 5s: it is sending a copy, or a client holds a global lock or has set wsrep_desync'
  exit 1
fi
read -r refusal 2> /dev/null < /tmp/refused-user
if [[ $status == read_only?OFF* ]]; then writes Accepted "${refusal-}"; else writes Refused 'read_only is set'; fi
