#!/bin/bash
# Functions that the other scripts share.
declare -A secret
source /scripts/credentials.sh
source /scripts/session.sh
name=${HOSTNAME%-*} ordinal=${HOSTNAME##*-}

is_first() { [ "$ordinal" = 0 ]; }
wants_group() { [ "${REPLICATION-}" = group ]; }
has_joined_group() { [ -e /var/lib/mysql/group-member ]; }

# Usage: address ORDINAL|restore
address() {
  if [ "$1" = restore ]; then echo "$name-restore.$NAMESPACE.svc"; else echo "$name-$1.$name-pods.$NAMESPACE.svc"; fi
}

# Looks up the absolute name. The search for a missing relative one ends at external servers, which can be slow.
resolves() {
  local domain=cluster.local
  [[ ! $(< /etc/resolv.conf) =~ \ svc\.([-.[:alnum:]]+) ]] || domain=${BASH_REMATCH[1]%.}
  timeout 5 getent ahosts "$1.$domain." > /dev/null
}

# Includes the pods that a scale-down has not removed yet
exists() { [ "$1" -lt "$(< /scripts/members)" ] || resolves "$(address "$1")"; }

# Reports an error that no retry fixes
refuse() {
  echo "$*" | tee /dev/termination-log
  exit 78
}

# Statements go through stdin, which keeps passwords out of the process list. The session ignores custom defaults.
sql() {
  local client=(mysql --user=root --default-character-set=utf8mb4 --binary-mode --raw -NB
    --init-command="SET sql_mode = '', autocommit = ON, max_execution_time = 0,
      group_replication_consistency = EVENTUAL" "${@:2}")
  ! ask "${peer:-local}" "$1" || return 0
  timeout "${time_limit:-0}" "${client[@]}" <<< "$1" && open_session "${peer:-local}" "${client[@]}"
}

# Usage: remote ORDINAL STATEMENTS [CLIENT_ARGUMENTS]
remote() {
  local peer=$1
  ! ask "$peer" "$2" || return 0
  resolves "$(address "$1")" || { echo "error: $name-$1 has no address" >&2 && return 1; }
  MYSQL_PWD=${MYSQL_PWD-${secret[replication-password]}} time_limit=${time_limit:-60} sql "$2" --user=replication \
    --host="$(address "$1")" --connect-timeout=2 --ssl-mode=VERIFY_IDENTITY --ssl-ca="${ca:-/tls/ca.crt}" "${@:3}"
}

# Usage: contains GTIDS SUBSET
contains() { [ "$(sql "SELECT GTID_SUBSET('$2', '$1')")" = 1 ]; }

# Usage: holds ORDINAL CONDITION
holds() { [ "$(remote "$1" "SELECT $2" 2> /dev/null)" = 1 ]; }

# Prints the ordinal of the server that accepts writes
find_primary() {
  local i
  for i in {0..8}; do
    if holds "$i" 'NOT @@read_only'; then echo "$i" && return; fi
  done
  return 1
}

# Usage: start_temporary_server DIRECTORY OPTIONS. Initialises a missing directory, without creating GTIDs.
start_temporary_server() {
  local directory=$1 options=("${@:2}") is_new=false
  # Plugins and time zones that the options refer to may not be installed yet
  options=("${options[@]/#--/--loose-}" --datadir="$PWD/$directory" --default-time-zone=SYSTEM --event-scheduler=OFF)
  [ -d "$directory" ] || is_new=true
  if $is_new; then mysqld "${options[@]}" --skip-log-bin --initialize-insecure; fi
  mysqld "${options[@]}" &
  server=$!
  trap 'kill $server 2> /dev/null || true' EXIT
  until sql 'DO 1' 2> /dev/null; do pause 'initialising the volume'; done
  $is_new || return 0
  # With --plugin-load-add instead, the clone plugin would make version upgrades fail.
  # The scripts log in as the container's user, so they keep working when a password changes.
  sql "SET sql_log_bin = OFF;
    INSTALL PLUGIN clone SONAME 'mysql_clone.so'; INSTALL PLUGIN auth_socket SONAME 'auth_socket.so';
    ALTER USER root@localhost IDENTIFIED WITH auth_socket AS 'mysql'"
}

pause() {
  [ -d "/proc/$server" ] || { echo "mysqld exited during initialisation"; exit 1; }
  report "$1"
  sleep 1
}

load_time_zones() { mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql --user=root mysql; }

accepts() { MYSQL_PWD=${secret[$1]} sql 'DO 1' --user="${secret[username]}" 2> /dev/null; }

apply_accounts() {
  local user database=${secret[database]}
  user=$(literal username)
  # Even with IF NOT EXISTS, this statement would wait for the database's open transactions
  sql 'DO 1' --database="$database" 2> /dev/null || sql "CREATE DATABASE \`$database\`" || return
  sql "CREATE USER IF NOT EXISTS root, replication, $user ACCOUNT LOCK;
    GRANT ALL ON *.* TO root WITH GRANT OPTION;
    GRANT REPLICATION SLAVE, REPLICATION_SLAVE_ADMIN, BACKUP_ADMIN ON *.* TO replication;
    GRANT SELECT ON performance_schema.* TO replication;
    GRANT ALL ON \`${database//_/\\_}\`.* TO $user;
    ALTER USER root IDENTIFIED BY $(literal admin-password),
      replication IDENTIFIED BY $(literal replication-password) ACCOUNT UNLOCK" || return
  ! has_revoked_user || sql "ALTER USER IF EXISTS $(literal revoked-username) ACCOUNT LOCK" || return
  if [ -z "${secret[previous-password]}" ]; then
    sql "ALTER USER $user IDENTIFIED BY $(literal password) ACCOUNT UNLOCK; ALTER USER $user DISCARD OLD PASSWORD"
  elif ! accepts password || ! accepts previous-password; then
    sql "ALTER USER $user IDENTIFIED BY $(literal previous-password) ACCOUNT UNLOCK;
      ALTER USER $user IDENTIFIED BY $(literal password) RETAIN CURRENT PASSWORD"
  fi
}
