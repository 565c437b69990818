#!/bin/bash
# Finds the reasons to refuse a source, and changes nothing. import.sh sources this file.
declare -A input
declare user_schemas account has_host_name is_copied source_version source_release source_user client
origin=${input[SOURCE]} has_problems=false

problem() { has_problems=true && report_error "$*"; }
stop_at_problems() { ! $has_problems || exit 78; }

# Usage: reject_rows QUERY PROBLEM ADVICE
reject_rows() {
  local rows
  rows=$(source_sql "$1")
  [ -z "$rows" ] || problem "$2 ($(summarize "$rows")): $3"
}

check_version() {
  local engine=mysql oldest=507 oldest_text=5.7 target
  [[ $source_release != *MariaDB* ]] || engine=mariadb oldest=1004 oldest_text=10.4
  [ $engine = "$client" ] || refuse "$origin runs $engine $source_release, not $client: use stead new $engine"
  target=$("${client}d" --version)
  [[ $target =~ Ver\ ([0-9.]+) ]] && target=${BASH_REMATCH[1]}
  ((source_version <= $(version_number "$target"))) ||
    refuse "$origin runs $source_release, which is newer than $target: choose at least that version with --image"
  ((source_version >= oldest)) || refuse "$origin runs $source_release: upgrade it to $oldest_text or later first"
}

# Writes that arrive by replication would pass the locked accounts
check_role() {
  local is_allowed replica_status='SHOW SLAVE STATUS' channels clustered is_generated
  is_allowed=$(source_sql "SELECT COUNT(*) FROM information_schema.user_privileges
    WHERE REPLACE(grantee, '''', '') = CURRENT_USER() AND is_grantable = 'YES'
      AND privilege_type IN ('SUPER', 'SELECT', 'CREATE USER', 'PROCESS', 'RELOAD', 'TRIGGER', 'EVENT')")
  [ "$is_allowed" = 7 ] || refuse "the account $source_user of $origin cannot block the other accounts: use one that" \
    'has ALL PRIVILEGES on *.* WITH GRANT OPTION, or import a dump'
  if is_mariadb; then
    replica_status='SHOW ALL SLAVES STATUS'
  elif ((source_version > 800)); then
    replica_status='SHOW REPLICA STATUS'
  fi
  channels=$(source_sql "$replica_status" --vertical --column-names)
  [[ ! $channels =~ _Running:\ (Yes|Connecting) ]] || refuse "$origin is a replica: import its primary"
  clustered=$(source_sql "SHOW GLOBAL VARIABLES WHERE variable_name = 'wsrep_on' AND value = 'ON'
    OR variable_name = 'group_replication_group_name' AND value != ''")
  [ -z "$clustered" ] || refuse "$origin is a member of a cluster, whose other members could write: import a dump"
  # Its scripts would unlock the accounts again
  is_generated=$(source_sql "SELECT COUNT(*) FROM mysql.user
    WHERE user = 'root' AND plugin = 'auth_socket' AND authentication_string = 'mysql'")
  [ "$is_generated" = 0 ] || refuse "$origin was created by stead new: copy it with --set restore-from=NAME"
}

check_tables() {
  local tables="SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables
    WHERE table_schema $user_schemas" sequences
  local lacks_columns='(BINARY table_schema, BINARY table_name) NOT IN
    (SELECT BINARY table_schema, BINARY table_name FROM information_schema.columns'
  reject_rows "$tables AND table_type = 'BASE TABLE' AND engine != 'InnoDB'" \
    "$origin has tables that cannot be replicated" 'run ALTER TABLE … ENGINE = InnoDB for each'
  reject_rows "$tables AND table_type = 'SYSTEM VERSIONED'" \
    "$origin has tables whose history the import cannot copy" 'drop their system versioning, or import a dump'
  # MySQL marks such a view, and MariaDB lists no columns for it
  reject_rows "$tables AND table_type = 'VIEW' AND (table_comment LIKE '%references invalid%' OR $lacks_columns))" \
    "$origin has views that do not work" 'correct or drop them'
  reject_rows "SELECT DISTINCT QUOTE(HEX(table_name)) FROM information_schema.columns
      WHERE CONCAT(table_schema, table_name, column_name) RLIKE '[[:cntrl:]]'" \
    "$origin has tables with control characters in a name, here in hexadecimal" 'rename them or their columns'
  if is_mariadb || [ "${REPLICATION-}" = group ]; then
    reject_rows "$tables AND table_type = 'BASE TABLE' AND $lacks_columns WHERE column_key = 'PRI')" \
      "$origin has tables without a primary key, which replication needs" \
      'add one to each, such as with ALTER TABLE … ADD row_id SERIAL PRIMARY KEY INVISIBLE'
  fi
  is_mariadb || return 0
  sequences=$(source_sql "SELECT CONCAT('SELECT ', QUOTE(CONCAT(table_schema, '.', table_name)), ' FROM ',
      $(qualified table_schema table_name), ' WHERE cache_size > 0 AND increment != 0;')
    FROM information_schema.tables WHERE table_type = 'SEQUENCE'")
  reject_rows "DO 1; $sequences" "$origin has sequences with a cache, which Galera rejects" \
    'run ALTER SEQUENCE … NOCACHE for each'
}

# Usage: check_accounts PLUGINS. The argument is a pattern for the authentication plugins of the target.
check_accounts() {
  local accounts="FROM mysql.user WHERE $is_copied"
  reject_rows "SELECT CONCAT($account, ' uses ', plugin) $accounts
      AND plugin != '' AND plugin NOT RLIKE $(string "^($1)\$")" \
    "the target lacks authentication plugins of $origin" \
    'change these accounts, or load the plugins with --setting plugin_load_add=LIBRARY'
  reject_rows "SELECT $account $accounts AND $has_host_name" \
    "$origin has accounts with a host name, which the target does not look up" "rename them, such as to NAME@'%'"
  reject_rows "SELECT DISTINCT definer FROM (
      SELECT definer FROM information_schema.views WHERE table_schema $user_schemas
      UNION SELECT definer FROM information_schema.routines WHERE routine_schema $user_schemas
      UNION SELECT definer FROM information_schema.triggers WHERE trigger_schema $user_schemas
      UNION SELECT definer FROM information_schema.events) objects
    WHERE SUBSTRING_INDEX(definer, '@', 1) IN ('root', 'debian-sys-maint', 'stead_import')
      AND definer NOT IN ('root@%', 'root@localhost')" \
    "$origin has views, routines, triggers or events whose definer is not copied" 'give them another definer'
  is_mariadb && return
  reject_rows "SELECT $account $accounts AND user = 'replication'" \
    "$origin has accounts with a name that the target uses itself" 'run RENAME USER for each'
  ((source_version < 800)) ||
    reject_rows "SELECT $account $accounts AND user_attributes->'\$.additional_password' IS NOT NULL" \
      "$origin has accounts with two passwords" 'run ALTER USER … DISCARD OLD PASSWORD for each'
}

# Without SET PERSIST, nothing stops root on the source's own socket. A running event has the command Connect.
check_local_clients() {
  can_persist || reject_rows "SELECT DISTINCT db FROM information_schema.processlist
      WHERE user = 'root' AND host LIKE 'localhost%' AND command != 'Connect' AND db $user_schemas" \
    "root@localhost cannot be blocked, and is using databases of $origin" \
    'end these sessions, or give their application another account'
}

check_space() {
  local size needed
  size=$(source_sql "SELECT IFNULL(SUM(data_length + index_length), 0) FROM information_schema.tables
    WHERE table_schema $user_schemas")
  # MySQL's binary log can use half of the volume. The servers' own files need about 400Mi.
  if is_mariadb; then needed=$((size * 5 / 4)); else needed=$((size * 2)); fi
  needed=$((needed + (400 << 20)))
  ((needed <= input[SIZE_BYTES])) || problem "$origin has $((size >> 20))Mi of tables, which do not fit into" \
    "$((input[SIZE_BYTES] >> 20))Mi with the server's logs: use --size $(((needed >> 30) + 1))Gi or more"
}

# JSON values are copied as text, from which MySQL does not read every number back exactly
check_json() {
  local queries
  [ ! -e /scripts/rounds-json ] || return 0
  queries=$(source_sql "SELECT CONCAT('SELECT ', label, ' FROM ', name, ' WHERE ', col, ' != ', copy,
      ' AND CAST(', col, ' AS CHAR) != CAST(', copy, ' AS CHAR) LIMIT 1;')
    FROM (SELECT QUOTE(CONCAT_WS('.', table_schema, table_name, column_name)) label,
        $(qualified table_schema table_name) name, $(quoted column_name) col,
        CONCAT('CAST(CAST(', $(quoted column_name), ' AS CHAR) AS JSON)') copy
      FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
      WHERE table_schema $user_schemas AND data_type = 'json' AND table_type = 'BASE TABLE') json_columns")
  [ -z "$queries" ] || reject_rows "$queries" "$origin has numbers in JSON whose last digits a copy would change" \
    'store them as strings, or accept that with --set import-json=rounded --apply'
}

check_tls() {
  local clients evidence=''
  [[ ${input[PARAMETER_plaintext]-} != true && -z ${input[GIVEN_plaintext]-} ]] || return 0
  clients=$(source_sql "SELECT DISTINCT CONCAT(processlist_user, '@', processlist_host) FROM performance_schema.threads
    WHERE connection_type = 'TCP/IP' AND processlist_host NOT IN ('localhost', '127.0.0.1', '::1')
      AND processlist_id != CONNECTION_ID() AND processlist_user != 'stead_import'
      AND processlist_command NOT LIKE 'Binlog Dump%'")
  if [ "$clients" ]; then
    evidence="has clients without TLS ($(summarize "$clients"))"
  elif [[ $(source_sql "SHOW GLOBAL VARIABLES LIKE 'have_ssl'") == *@(DISABLED|NO) ]]; then
    evidence='does not offer TLS, so its clients do not use it'
  fi
  [ "$evidence" ] || return 0
  echo "stead.dev/hazard: $origin $evidence, and the new database would reject them"
  echo 'stead.dev/choice: --set plaintext=true # accepts clients without TLS from within the cluster'
  echo 'stead.dev/choice: --set plaintext=false # requires TLS, which you enable in the clients when you switch them'
}

# The checks that `finish` repeats, with the plugins that the target really has
check_again() {
  local plugins
  plugins=$(target_sql "SELECT GROUP_CONCAT(plugin_name SEPARATOR '|') FROM information_schema.plugins
    WHERE plugin_type = 'AUTHENTICATION' AND plugin_status = 'ACTIVE'")
  check_role
  check_tables
  check_accounts "$plugins"
  check_local_clients
  check_space
  stop_at_problems
}
