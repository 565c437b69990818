#!/bin/bash
# Applies the Secrets to the running server, at its start and whenever they change. Failed steps are retried.
set -u
declare -A secret
source /scripts/credentials.sh
source /scripts/session.sh
source /scripts/accounts.sh

# Statements go through stdin, which keeps passwords out of the process list
sql() { mariadb --default-character-set=utf8mb4 --binary-mode -NB "${@:2}" <<< "SET sql_mode = ''; $1"; }

# Galera caches replicated statements and logs failed ones, so they contain only hashes
method() { sql "SELECT CONCAT('mysql_native_password USING ', QUOTE(PASSWORD($(literal "$1"))))"; }

apply_accounts() {
  local user admin app database=${secret[database]}
  user=$(literal username) && admin=$(method admin-password) && app=$(method password) || return
  [ -z "${secret[previous-password]}" ] || app+=" OR $(method previous-password)" || return
  # Even with IF NOT EXISTS, this statement would abort the database's open transactions
  sql 'DO 1' --database="$database" 2> /dev/null || sql "CREATE DATABASE \`$database\`" || return
  ! has_revoked_user || sql "ALTER USER IF EXISTS $(literal revoked-username) ACCOUNT LOCK" || return
  sql "CREATE USER IF NOT EXISTS root IDENTIFIED VIA $admin, $user IDENTIFIED VIA $app;
    GRANT ALL ON *.* TO root WITH GRANT OPTION;
    GRANT ALL ON \`${database//_/\\_}\`.* TO $user;
    ALTER USER root IDENTIFIED VIA $admin, $user IDENTIFIED VIA $app ACCOUNT UNLOCK"
}

applied='' loaded=$(< /tls/tls.crt) published='' publisher=''
while true; do
  if has_changed /tls; then certificate=$(< /tls/tls.crt); fi
  # Publishes this member's position for start.sh
  if [ "$published" != "$certificate" ] || [ ! -d "/proc/$publisher" ]; then
    kill "$publisher" 2> /dev/null && wait "$publisher"
    socat -U "OPENSSL-LISTEN:4569,fork,reuseaddr,$PEER_TLS" OPEN:/tmp/state 2> /dev/null &
    publisher=$! published=$certificate
  fi
  if [ -n "$applied" ] || { [ -S /run/mysqld/mysqld.sock ] && bash /scripts/probe.sh synced &> /dev/null; }; then
    [ ! -e joining ] || { rm joining && sync .; }
    read_secret
    if [ "$applied" != "${secret[*]@Q}" ] && check_secret && apply_accounts; then
      # Pods of a manifest without route.sh have no token
      if [[ ! $applied && -d /var/run/secrets/kubernetes.io ]]; then bash /scripts/route.sh watch & fi
      applied=${secret[*]@Q}
      reconcile_users
      touch /tmp/configured
      report 'applied the credentials'
    fi
    [ "$applied" != "${secret[*]@Q}" ] || reconcile_users
    # This also reloads Galera's certificate
    if [ "$loaded" != "$certificate" ] && sql 'FLUSH LOCAL SSL'; then
      loaded=$certificate
      echo 'loaded the new certificate'
    fi
  fi
  nap
done
