#!/bin/bash
# Prepares the copy of a MySQL or MariaDB for a branch. stead runs it in the primary's pod: see templates/README.md.
set -euo pipefail
declare -A secret
declare -a users
source /scripts/credentials.sh

if is_mariadb; then
  client=(mariadb) dump=(mariadb-dump) is_login="is_role = 'N'"
else
  client=(mysql --user=root) dump=(mysqldump --user=root --set-gtid-purged=OFF) is_login=TRUE
fi
options=(--default-character-set=utf8mb4 --max-allowed-packet=1G)
sql() { "${client[@]}" "${options[@]}" --batch --raw --skip-column-names "$@"; }

# Prints the accounts that the Secret does not define
other_accounts() {
  sql <<< "SET sql_mode = ''; SELECT CONCAT(QUOTE(user), '@', QUOTE(host)) FROM mysql.user
    WHERE $is_login AND plugin NOT LIKE '%socket' AND user NOT LIKE 'mysql.%' AND user NOT IN ('', 'mysql', 'mariadb.sys')
      AND NOT (host = '%' AND user IN ('root', 'replication', $(literal username) $(printf ", '%s'" "${users[@]}")))"
}

# After a scrub, the server's other databases stay behind
databases() {
  if [ $# -gt 0 ]; then
    for name; do printf '%s\n' "${name:-${secret[database]}}"; done
  else
    sql <<< "SELECT schema_name FROM information_schema.schemata
      WHERE schema_name NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"
  fi
}

dump_databases() {
  databases "$@" | sort -u > /tmp/databases
  mapfile -t names < /tmp/databases
  "${dump[@]}" "${options[@]}" --single-transaction --hex-blob --routines --events --no-tablespaces \
    --add-drop-database --databases -- "${names[@]}"
}

# The accounts get a password that is not known until the step `secure`
dump_accounts() {
  other_accounts | while IFS='' read -r account; do
    echo "CREATE USER IF NOT EXISTS $account IDENTIFIED BY '$(head -c 18 /dev/urandom | base64)';"
    sql <<< "SHOW GRANTS FOR $account" | sed -E 's/ IDENTIFIED (BY PASSWORD|VIA) .*//; s/$/;/'
  done
}

secure() {
  other_accounts | while IFS='' read -r account; do
    echo "SET sql_mode = ''; ALTER USER $account IDENTIFIED BY $(literal password);"
    is_mariadb || echo "ALTER USER $account DISCARD OLD PASSWORD;"
  done | sql
}

case "${*:1:2}" in
  scrub)
    # A transaction that the file leaves open would be rolled back without an error
    { cat && printf '\n;\nCOMMIT;\n'; } | sql --database="${secret[database]}" > /dev/null ;;
  'dump 1') dump_databases "${@:3}" ;;
  'load 1') sql --binary-mode --init-command='SET sql_log_bin = OFF' > /dev/null ;;
  'dump 2') dump_accounts ;;
  'load 2') sql --force > /dev/null || true ;;  # A grant can name a table that has stayed behind
  secure) secure ;;
  *) echo "unknown step: $*" >&2 && exit 1 ;;
esac
