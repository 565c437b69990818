#!/bin/bash
# Prepares, closes and reopens the source. MariaDB's read_only neither applies to root nor survives a restart, so the
# accounts are locked instead. Before each change, the table stead_import.reopen gets the statement that reverts it.
# import.sh sources this file.
declare -A input
declare account has_host_name is_maintenance origin source_user source_password source_version
id=$(string "${input[ID]}")

# Holds a lock until this run ends, which removes its directory. If its node is lost, the idle session times out.
lock_source() {
  local is_locked
  mkfifo lock
  {
    echo "SET wait_timeout = 60; SELECT GET_LOCK('stead_import', 3);"
    while [[ -d /proc/$$ && -e errors ]]; do sleep 1 && echo 'DO 1;'; done
  } 3>&- | source_sql '' --unbuffered > lock 3>&- &
  read -r is_locked < lock
  [ "$is_locked" = 1 ] || retry 'waiting for an earlier run of the import to end'
}

# Sets `source_stage`. It is open, closed or handed-over for this import, and taken or retired for another.
load_source_stage() {
  local has_table
  has_table=$(has_import_table source import)
  source_stage=$([ "$has_table" = 0 ] ||
    source_sql "SELECT IF(id = $id, stage, IF(stage = 'handed-over', 'retired', 'taken')) FROM stead_import.import")
}

refuse_retired() {
  refuse "$origin has already been imported into $(source_sql 'SELECT target FROM stead_import.import'), so its" \
    'data is outdated: use that database'
}

# A source that has restarted empty must not replace the copy
require_own_source() {
  [[ $source_stage == @(open|closed|handed-over) ]] || refuse "$origin has no record of this import, so it has lost" \
    "its data or is being imported elsewhere: run ${input[COMMAND]} --cancel-import, which deletes the copy"
}

check_writable() {
  local is_read_only
  is_read_only=$(source_sql 'SELECT @@read_only')
  [[ $is_read_only == @(0|OFF) || $source_stage ]] || refuse "$origin is read-only: import its primary"
}

# The import's account has the host and the password of the given one. It replaces an unfinished import.
prepare_source() {
  local host user method
  allow_changes
  source_sql "CREATE DATABASE IF NOT EXISTS stead_import;
    CREATE TABLE IF NOT EXISTS stead_import.reopen (position SERIAL PRIMARY KEY, statement BLOB) ENGINE = InnoDB;
    CREATE TABLE IF NOT EXISTS stead_import.import (one INT PRIMARY KEY, id TEXT, target TEXT, stage TEXT)
      ENGINE = InnoDB;
    REPLACE INTO stead_import.import VALUES (1, $id, $(string "${input[NAMESPACE]}/${input[NAME]}"), 'open')"
  reopen_source
  [ "$source_user" != stead_import ] || return 0
  host=$(source_sql "SELECT QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1))")
  user=stead_import@$host method="BY $(string "$source_password")"
  # MariaDB would write the password to its binary log
  ! is_mariadb || method=$(source_sql "SELECT CONCAT('BY PASSWORD ', QUOTE(PASSWORD($(string "$source_password"))))")
  source_sql "DROP USER IF EXISTS $user; CREATE USER $user IDENTIFIED $method ACCOUNT LOCK;
    GRANT ALL ON *.* TO $user WITH GRANT OPTION; ALTER USER $user ACCOUNT UNLOCK"
  source_user=stead_import
}

# Usage: remember STATEMENT. Prints the statement that records it.
remember() { echo "INSERT INTO stead_import.reopen (statement) VALUES ($(string "$1"));"; }

can_persist() { ! is_mariadb && ((source_version >= 800)); }
allow_changes() { if can_persist; then source_sql 'SET GLOBAL read_only = OFF'; fi; }

# Omits the accounts that stay open: the import's, and those of the administrator and the probes in the source's pod
list_open_accounts() {
  local unlocked="mysql.user WHERE account_locked = 'N'"
  # Without name resolution, MariaDB does not load the accounts with a host name
  ! is_mariadb || unlocked="mysql.global_priv WHERE priv NOT RLIKE '\"(account_locked|is_role)\": *true'
    AND NOT (@@skip_name_resolve AND $has_host_name)"
  source_sql "SELECT $account FROM $unlocked AND user != 'stead_import'
    AND NOT $is_maintenance AND NOT (user = 'root' AND host = 'localhost')
    AND BINARY CONCAT('DROP USER IF EXISTS ', $account) NOT IN (SELECT statement FROM stead_import.reopen)"
}

# A probe that logs in as root would fail, and the source would restart or leave its Service. So root gets accounts for
# local connections, with its password but without privileges.
admit_probes() {
  local definition hosts host
  hosts=$(source_sql "SELECT host FROM mysql.user WHERE user = 'root'")
  grep -qx % <<< "$hosts" || return 0
  definition=$(show_accounts "root@'%'")
  for host in localhost 127.0.0.1 ::1; do
    grep -qxF $host <<< "$hosts" ||
      source_sql "$(remember "DROP USER IF EXISTS 'root'@'$host'") ${definition/\%/$host}"
  done
}

list_sessions() {
  source_sql "SELECT id FROM information_schema.processlist WHERE command NOT IN ('Binlog Dump', 'Binlog Dump GTID',
    'Daemon') AND user NOT IN ('stead_import', 'system user', 'event_scheduler') AND ${1:-TRUE}"
}

# Also ends the logins in progress, which may have passed the check of the lock.
end_sessions() {
  local sessions
  sessions=$(list_sessions)
  [ "$sessions" ] || return 0
  # KILL fails for a session that has ended meanwhile
  for_each KILL '' "$sessions" | source_sql '' --force 2> /dev/null || true
  while sessions=$(list_sessions "id IN (${sessions//$'\n'/,})"); [ "$sessions" ]; do
    progress "waiting for $origin to end its sessions"
    sleep 0.2
  done
}

close_source() {
  local accounts scheduler line
  progress "blocking the logins of $origin"
  if [ "$source_stage" = open ]; then
    source_sql "UPDATE stead_import.import SET stage = 'closed' WHERE id = $id"
    source_stage=closed
  fi
  scheduler=$(source_sql 'SELECT @@event_scheduler')
  if [ "$scheduler" = ON ]; then
    allow_changes
    source_sql "$(remember 'SET GLOBAL event_scheduler = ON') SET GLOBAL event_scheduler = OFF"
  fi
  # A repeated switch must find the events that seal_source has disabled. Without the scheduler, they do not run.
  source_sql "SELECT CONCAT(statement, ';') FROM stead_import.reopen WHERE statement LIKE 'UPDATE mysql.event %'" |
    source_sql
  # Until its session ends, an administrator can create or unlock accounts
  while end_sessions; accounts=$(list_open_accounts); [ "$accounts" ]; do
    allow_changes
    admit_probes
    while IFS='' read -r line; do
      remember "ALTER USER IF EXISTS $line ACCOUNT UNLOCK"
      echo "ALTER USER $line ACCOUNT LOCK;"
    done <<< "$accounts" | source_sql
  done
  # This also stops root@localhost, and events after a restart
  if can_persist; then source_sql 'SET PERSIST super_read_only = ON'; fi
}

# After this step, the target may open and the source never does
retire_source() {
  local update="UPDATE stead_import.import SET stage = 'handed-over' WHERE id = $id AND stage = 'closed'"
  ! can_persist || update="SET GLOBAL super_read_only = OFF; $update; SET GLOBAL super_read_only = ON"
  source_sql "$update; FLUSH LOCAL ENGINE LOGS"
  load_source_stage
  [ "$source_stage" = handed-over ] || refuse "another command has reopened $origin meanwhile: run this one again"
}

# Without SET PERSIST, a restart of the retired source would run its events, and root@localhost could always write.
# ALTER EVENT would change their definer and their collation. A lock would fail the probes that log in as root.
seal_source() {
  local set_status='UPDATE mysql.event SET created = created, status ='
  ! can_persist || return 0
  source_sql "INSERT INTO stead_import.reopen (statement)
      SELECT CONCAT('$set_status ''ENABLED'' WHERE db = ', QUOTE(db), ' AND name = ', QUOTE(name))
      FROM mysql.event WHERE status = 'ENABLED';
    $set_status 'DISABLED' WHERE status = 'ENABLED'" || return
  source_sql "SELECT 'REVOKE ALL PRIVILEGES, GRANT OPTION FROM root@localhost;
      GRANT SELECT, SHOW VIEW, SHOW DATABASES, LOCK TABLES, PROCESS, SHUTDOWN ON *.* TO root@localhost;'
    FROM mysql.user WHERE user = 'root' AND host = 'localhost' AND insert_priv = 'Y'" | source_sql || return
  end_sessions
}

reopen_source() {
  local is_allowed
  load_source_stage
  [ "$source_stage" != handed-over ] || retry 'the import is being finished'
  [[ $source_stage == open || $source_stage == closed ]] || return 0
  allow_changes
  is_allowed=$(source_sql "UPDATE stead_import.import SET stage = 'open' WHERE id = $id AND stage = 'closed';
    SELECT stage = 'open' FROM stead_import.import")
  [ "$is_allowed" = 1 ] || retry 'another command is finishing the import'
  if can_persist; then source_sql 'RESET PERSIST IF EXISTS super_read_only'; fi
  source_sql "SELECT CONCAT(statement, ';') FROM stead_import.reopen" | source_sql
  source_sql 'DELETE FROM stead_import.reopen'
}

# Removes all traces of this import
release_source() {
  [[ $source_stage != taken && $source_stage != retired ]] || return 0
  reopen_source
  source_sql "SELECT 'DROP DATABASE stead_import;' FROM information_schema.schemata WHERE schema_name = 'stead_import';
    SELECT CONCAT('DROP USER ', $account, ';') FROM mysql.user WHERE user = 'stead_import'" | source_sql
}
