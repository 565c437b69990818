#!/bin/bash
# Closes and opens the target. import.sh sources this file.
declare -A input secret
declare user_schemas account has_host_name is_copied origin

# The servers unlock the Secret's accounts at each start. So these instead require a certificate that does not exist.
closed_subject='/CN=closed until the import is finished'

check_vacant() {
  local objects ours theirs clashes
  objects=$(target_sql "SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables
      WHERE table_schema $user_schemas
    UNION SELECT CONCAT(routine_schema, '.', routine_name) FROM information_schema.routines
      WHERE routine_schema $user_schemas
    UNION SELECT CONCAT(event_schema, '.', event_name) FROM information_schema.events")
  [ -z "$objects" ] || refuse "${input[NAME]} is not empty ($(summarize "$objects")): import into a new database"

  ours=$(target_sql "SELECT DISTINCT user FROM mysql.user
    WHERE $is_copied AND user NOT IN ('app', 'PUBLIC', $(literal username))" | LC_ALL=C sort)
  theirs=$(source_sql 'SELECT DISTINCT user FROM mysql.user' | LC_ALL=C sort)
  clashes=$(LC_ALL=C comm -12 <(echo "$ours") <(echo "$theirs"))
  [ -z "$clashes" ] || refuse "${input[NAME]} and $origin have accounts with the same name ($(summarize "$clashes")):" \
    'import into a new database'

  ours=$(target_sql 'SELECT @@lower_case_table_names > 0')
  theirs=$(source_sql 'SELECT @@lower_case_table_names > 0')
  [ "$ours" = "$theirs" ] || refuse "${input[NAME]} has lower_case_table_names=$ours and $origin has $theirs, which" \
    'cannot change later: import into a new database'
}

# Sets `stage` to the target's: empty without an import, then new, copying, copied, finishing and opened
load_stage() {
  local is_writable has_table
  is_writable=$(target_sql "SELECT NOT @@read_only FROM mysql.user WHERE $(is_application)")
  [ "$is_writable" = 1 ] || retry "waiting for ${input[NAME]} to accept writes"
  has_table=$(has_import_table target state)
  # shellcheck disable=SC2034
  stage=$([ "$has_table" = 0 ] || recorded stage)
}

prepare_target() {
  target_sql 'CREATE DATABASE IF NOT EXISTS stead_import;
    CREATE TABLE IF NOT EXISTS stead_import.state (name VARCHAR(20) PRIMARY KEY, value LONGBLOB)'
  record stage new
}

close_target() {
  target_sql "SELECT CONCAT('ALTER USER ', $account, ' REQUIRE SUBJECT ''$closed_subject'';') FROM mysql.user
    WHERE host NOT IN ('', 'localhost') AND NOT $has_host_name AND user != 'replication' AND ssl_type = ''" |
    target_client
  # KILL fails for a session that has ended meanwhile
  target_sql "SELECT CONCAT('KILL ', id, ';') FROM information_schema.processlist
    WHERE host LIKE '%:%' AND user NOT IN ('replication', 'system user')" |
    { target_client --force &> /dev/null || true; }
}

# Also removes the import's state, as the last step
open_target() {
  target_sql "SELECT CONCAT('ALTER USER ', $account, ' REQUIRE NONE;') FROM mysql.user
    WHERE x509_subject = '$closed_subject'" | target_client
  target_sql 'DROP DATABASE IF EXISTS stead_import'
}

# Drops only the databases and accounts that the import has created
empty_target() {
  local databases
  databases=$(recorded databases)
  drop_databases "$databases"
  drop_accounts
  target_sql "CREATE DATABASE IF NOT EXISTS \`${secret[database]}\`"
}
