#!/bin/bash
# Functions that the other scripts share.
declare -A secret
source /scripts/credentials.sh

is_primary() { [ "${HOSTNAME##*-}" = 0 ]; }
address() { echo "${HOSTNAME%-*}-$1.${HOSTNAME%-*}-pods.$NAMESPACE.svc"; }

# Statements go through stdin, which keeps passwords out of the process list
sql() { mysql --user=root --default-character-set=utf8mb4 --binary-mode --raw -NB "${@:2}" <<< "$1"; }

# Usage: remote ORDINAL STATEMENTS [PORT]
remote() {
  MYSQL_PWD=${secret[replication-password]} sql "$2" --user=replication --host="$(address "$1")" --port="${3:-3306}" \
    --connect-timeout=2 --ssl-mode=VERIFY_IDENTITY --ssl-ca=/tls/ca.crt
}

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
  if [ -z "${secret[previous-password]}" ]; then
    sql "ALTER USER $user IDENTIFIED BY $(literal password) ACCOUNT UNLOCK; ALTER USER $user DISCARD OLD PASSWORD"
  elif ! accepts password || ! accepts previous-password; then
    sql "ALTER USER $user IDENTIFIED BY $(literal previous-password) ACCOUNT UNLOCK;
      ALTER USER $user IDENTIFIED BY $(literal password) RETAIN CURRENT PASSWORD"
  fi
}
