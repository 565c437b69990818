#!/bin/bash
# Fills an empty volume. Meanwhile a server listens on port 3307, which shows the primary that this pod has no data.
set -euo pipefail
source /scripts/lib.sh
name=${HOSTNAME%-*}

is_up() { remote "$1" 'DO 1' "$2" 2> /tmp/error; }
contains() { [ "$(sql "SELECT GTID_SUBSET('$2', '$1')")" = 1 ]; }
follow() { remote "$1" "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_HOST='$(address "$2")'; START REPLICA"; }
pause() {
  [ -d "/proc/$server" ] || { echo "mysqld exited during initialisation"; exit 1; }
  report "$1"
  sleep 1
  read_secret
}

# Usage: wait_while REPLICA CONDITION. Also returns if an error has stopped the replica.
wait_while() {
  while true; do
    is_behind=$(remote "$1" "SELECT applier.service_state = 'ON' AND $2
      FROM performance_schema.replication_applier_status applier,
        performance_schema.replication_connection_status receiver")
    [ "$is_behind" = 1 ] || return 0
    pause "waiting for $name-$1 to catch up"
  done
}

# Sets `replicas` to the ordinals that have data, and `donor` to the one that has the most
find_data() {
  replicas=() donor='' newest=''
  for ((i = 1; ; i++)); do
    while ! is_up "$i" 3306; do
      [ "$i" -lt "$(< /scripts/members)" ] || getent hosts "$(address "$i")" > /dev/null || return 0
      error=$(< /tmp/error)
      is_up "$i" 3307 && continue 2
      pause "$HOSTNAME is empty and is waiting for $name-$i, which may have data (${error#*: })"
    done
    replicas+=("$i")
    remote "$i" 'START REPLICA SQL_THREAD'
    wait_while "$i" 'NOT GTID_SUBSET(receiver.received_transaction_set, @@gtid_executed)'
    gtids=$(remote "$i" 'SELECT @@gtid_executed')
    if contains "$gtids" "$newest"; then
      donor=$i newest=$gtids
    elif ! contains "$newest" "$gtids"; then
      echo "error: $name-$donor and $name-$i have diverged; delete the PVC and the pod of the one to discard"
      exit 1
    fi
  done
}

check_secret
report 'initialising the volume'
# Without a binary log, the initialisation creates no GTIDs
set -- "$@" --datadir="$PWD/new" --skip-log-bin --port=3307
"$@" --initialize-insecure
"$@" &
server=$!
until sql 'DO 1' 2> /dev/null; do pause 'initialising the volume'; done
# With --plugin-load-add instead, the clone plugin would make version upgrades fail
sql "INSTALL PLUGIN clone SONAME 'mysql_clone.so'; INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'"
# The scripts log in as the container's user, so they keep working when a password changes
sql "ALTER USER root@localhost IDENTIFIED WITH auth_socket AS 'mysql'"
apply_accounts

if is_primary; then
  find_data
  # The copy has no binary log, so replicas that are behind must catch up from the donor
  for replica in "${replicas[@]}"; do
    [ "$replica" = "$donor" ] || follow "$replica" "$donor"
    wait_while "$replica" "receiver.service_state != 'OFF' AND NOT GTID_SUBSET('$newest', @@gtid_executed)"
    follow "$replica" 0
  done
else
  donor=0
  until is_up 0 3306; do pause "waiting to copy $name-0 ($(cut -d ' ' -f 4- /tmp/error))"; done
fi

if [ -n "$donor" ]; then
  report "copying the data of $name-$donor"
  result=copy
  sql "SET GLOBAL clone_valid_donor_list = '$(address "$donor"):3306', GLOBAL clone_ssl_ca = '/tls/ca.crt';
    CLONE INSTANCE FROM replication@'$(address "$donor")':3306 IDENTIFIED BY $(literal replication-password)
      DATA DIRECTORY '$PWD/copy' REQUIRE SSL"
else
  result=new
  mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql --user=root mysql
fi
sql SHUTDOWN
wait $server
sync -f $result
mv $result data
