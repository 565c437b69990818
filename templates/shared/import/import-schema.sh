#!/bin/bash
# Copies the definitions of databases, tables, views, routines, triggers and events. import.sh sources this file.
declare user_schemas source_version

list_databases() { source_sql "SELECT schema_name FROM information_schema.schemata WHERE schema_name $user_schemas"; }

# Usage: dump OPTIONS. Prints definitions of all the source's databases.
dump() {
  local names databases program=(mysqldump --set-gtid-purged=OFF --column-statistics=0)
  ! is_mariadb || program=(mariadb-dump)
  names=$(list_databases)
  [ "$names" ] || return 0
  mapfile -t databases <<< "$names"
  source_client "${program[@]}" --no-data --no-tablespaces --skip-lock-tables --skip-add-locks --skip-comments "$@" \
    --databases -- "${databases[@]}" | modernize
}

# MySQL 5.7 omits its default collation from definitions, and has an SQL mode that later versions reject
modernize() {
  if ((source_version >= 800)); then
    cat
  else
    echo 'SET default_collation_for_utf8mb4 = utf8mb4_general_ci;'
    LC_ALL=C sed -E '\|^/\*!50003 SET sql_mode|s/NO_AUTO_CREATE_USER,|,?NO_AUTO_CREATE_USER//'
  fi
}

dump_schema() { dump --routines --skip-triggers; }

# Events are created disabled, because they must not run before the target opens
dump_triggers_and_events() {
  dump --no-create-db --no-create-info --triggers --events |
    LC_ALL=C sed -E '\|^/\*!50106 CREATE|s/( ON COMPLETION (NOT )?PRESERVE) ENABLE /\1 DISABLE /'
}

# Leaves the definitions in schema.sql. The checksum omits the counters.
schema_checksum() {
  dump_schema > schema.sql
  LC_ALL=C sed -E '/^\) ENGINE/s/ AUTO_INCREMENT=[0-9]+//; /^(DO|SELECT) SETVAL/d' schema.sql | md5sum
}

# Recreates the databases, unless their definitions are unchanged since the last copy
copy_schema() {
  local checksum previous databases
  checksum=$(schema_checksum)
  previous=$(recorded schema)
  [ "$previous" != "$checksum" ] || return 0
  progress "copying the schema${previous:+ and all tables again, because the schema has changed}"
  record schema ''
  # Those of an earlier copy, and the empty ones that the source also has
  databases=$({ recorded databases; list_databases; } | LC_ALL=C sort -u)
  record databases "$databases"
  drop_databases "$databases"
  target_client --comments < schema.sql
  compare_columns
  record schema "$checksum"
}

drop_databases() {
  local name statements='SET foreign_key_checks = OFF;'
  while IFS='' read -r name; do
    [ -z "$name" ] || statements+="DROP DATABASE IF EXISTS \`${name//\`/\`\`}\`;"
  done <<< "$1"
  target_sql "$statements"
}

# The comparison of rows would miss a column that is absent from the target, or that sorts differently there
compare_columns() {
  local side missing
  for side in source target; do
    "${side}_sql" "SELECT CONCAT(table_schema, '.', table_name, '.', column_name),
        REPLACE(IFNULL(collation_name, ''), 'utf8_', 'utf8mb3_')
      FROM information_schema.columns WHERE table_schema $user_schemas AND (table_schema, table_name) IN
        (SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'BASE TABLE')" |
      LC_ALL=C sort > "$side-columns"
  done
  missing=$(LC_ALL=C comm -23 source-columns target-columns | cut -f 1)
  [ -z "$missing" ] ||
    refuse "these columns are missing from the copy, or have another collation there: $(summarize "$missing")"
}

# Triggers would fire for the copied rows
drop_triggers_and_events() {
  target_sql "SELECT CONCAT('DROP TRIGGER ', $(qualified trigger_schema trigger_name), ';')
      FROM information_schema.triggers WHERE trigger_schema $user_schemas;
    SELECT CONCAT('DROP EVENT ', $(qualified event_schema event_name), ';')
      FROM information_schema.events WHERE event_schema $user_schemas" | target_client
}

copy_triggers_and_events() { dump_triggers_and_events | target_client --comments; }

# Prints the statements that replace the disabled events. ALTER EVENT would change their definer and their collation.
enable_events() {
  local had_scheduler
  had_scheduler=$(source_sql "SELECT COUNT(*) FROM stead_import.reopen WHERE statement LIKE 'SET % event_scheduler %'")
  # MySQL's scheduler always runs in the target, so the events of a source without one stay disabled
  if is_mariadb || [ "$had_scheduler" != 0 ]; then dump --no-create-db --no-create-info --skip-triggers --events; fi
}

# A counter can be ahead of the rows, and its values must not be used again
copy_counters() {
  local side
  for side in source target; do
    "${side}_sql" "SELECT CONCAT('ALTER TABLE ', $(qualified table_schema table_name),
        ' AUTO_INCREMENT = ', auto_increment, ';')
      FROM information_schema.tables WHERE table_schema $user_schemas AND auto_increment > 1" |
      LC_ALL=C sort > "$side-counters"
  done
  LC_ALL=C comm -23 source-counters target-counters | target_client
  is_mariadb || return 0
  source_sql "SELECT CONCAT('SELECT CONCAT(', QUOTE(CONCAT('DO SETVAL(', name, ', ')),
      ', next_not_cached_value, '', 0, '', cycle_count, '');'') FROM ', name, ';')
    FROM (SELECT $(qualified table_schema table_name) name FROM information_schema.tables
      WHERE table_schema $user_schemas AND table_type = 'SEQUENCE') sequences" | source_sql | target_client
}
