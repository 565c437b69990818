#!/bin/bash
# Compares and copies the rows of tables. mysqldump is unsuitable, because it rounds FLOAT columns to six digits, and
# CHECKSUM TABLE depends on the server's version. import.sh sources this file.
declare user_schemas

# Prints a line for each table, with these fields: its name, its stored columns, a letter for each column's kind, the
# expressions that export the columns, and those that compare them in the source and in the target.
# The kinds are x for bytes, j for JSON, n for numbers and q for other values, which need quotes but no escapes.
describe_tables() {
  local list='ORDER BY ordinal_position'
  # JSON's text does not have all its types, so the source's side of the comparison is parsed again, like the copy
  target_sql "SET group_concat_max_len = 1 << 24;
    SELECT name, GROUP_CONCAT(col $list), GROUP_CONCAT(kind $list SEPARATOR ''),
      GROUP_CONCAT(IF(kind IN ('x', 'j'), CONCAT('HEX(', value, ')'), value) $list),
      GROUP_CONCAT(CONCAT('IFNULL(MD5(', IF(kind = 'j', CONCAT('CAST(', value, ' AS JSON)'), value), '), 0)') $list),
      GROUP_CONCAT(CONCAT('IFNULL(MD5(', value, '), 0)') $list)
    FROM (SELECT name, col, ordinal_position, kind,
        CASE WHEN kind = 'j' THEN CONCAT('CAST(', col, ' AS CHAR)')
          WHEN kind = 'n' THEN CONCAT('CAST(', col, ' AS UNSIGNED)')
          WHEN data_type = 'float' THEN CONCAT(col, ' + 0e0')
          WHEN kind = 'q' THEN CONCAT('CONCAT(', col, ')')
          ELSE col END value
      FROM (SELECT $(qualified table_schema table_name) name, $(quoted column_name) col, ordinal_position, data_type,
          CASE WHEN data_type = 'json' THEN 'j'
            WHEN data_type IN ('bit', 'enum', 'set') THEN 'n'
            WHEN data_type RLIKE '^((tiny|small|medium|big)?int|decimal|float|double|year|date|(date)?time|timestamp)$'
              OR data_type IN ('uuid', 'inet4', 'inet6') THEN 'q'
            ELSE 'x' END kind
        FROM information_schema.columns
        WHERE table_schema $user_schemas AND IFNULL(generation_expression, '') = ''
          AND (BINARY table_schema, BINARY table_name) IN (SELECT BINARY table_schema, BINARY table_name
            FROM information_schema.tables WHERE table_type = 'BASE TABLE')) kinds) expressions
    GROUP BY BINARY name, name"
}

# Usage: checksums source|target. Prints the number of rows of each table, and a checksum that ignores their order.
checksums() {
  local table source target
  while IFS=$'\t' read -r table _ _ _ source target; do
    [ "$1" = source ] || source=$target
    echo "SELECT COUNT(*), SUM(CAST(CONV(LEFT(MD5(CONCAT_WS(',', $source)), 16), 16, 10) AS UNSIGNED)) FROM $table;"
  done < tables | "$1_sql"
}

# Writes the lines of describe_tables for the tables that differ to different, after their number of rows
compare_tables() {
  local target
  describe_tables > tables
  progress "comparing $(wc -l < tables) tables"
  checksums target > target-checksums &
  target=$!
  checksums source > source-checksums
  wait "$target"
  paste source-checksums target-checksums tables |
    awk -F '\t' '$1 "/" $2 != $3 "/" $4' | cut -f 1,5- > different
}

# Usage: format_rows KINDS. Turns exported rows into INSERT statements of about 1Mi, which suits the limits that Group
# Replication and Galera have for a transaction. The variable `insert` has the start of a statement.
format_rows() {
  LC_ALL=C awk -F '\t' -v kinds="$1" -v quote="'" '
    BEGIN {
      start["x"] = "X" quote; start["j"] = "_utf8mb4 X" quote; start["q"] = quote
      for (i = 1; i <= length(kinds); i++) {
        before[i] = start[substr(kinds, i, 1)]
        after[i] = before[i] == "" ? "" : quote
      }
    }
    {
      if (size && size + length($0) > 1000000) { print ";"; size = 0 }
      printf "%s(", size ? ",\n" : ENVIRON["insert"]
      for (i = 1; i <= length(kinds); i++) {
        if (i > 1) printf ","
        if ($i == "NULL") printf "NULL"; else printf "%s%s%s", before[i], $i, after[i]
      }
      printf ")"
      size += length($0) + 4 * length(kinds)
    }
    END { if (size) print ";" }'
}

# Usage: lift_packet_limit source|target. Hexadecimal values have twice the size, and a session keeps the limit from the
# time of its login. Prints the statement with which the next session restores the limit for all later ones.
lift_packet_limit() {
  "$1_sql" "SELECT CONCAT('SET GLOBAL max_allowed_packet = ', @@GLOBAL.max_allowed_packet, ';');
    SET GLOBAL max_allowed_packet = 1 << 30"
}

# Usage: copy_table TABLE COLUMNS KINDS EXPRESSIONS
copy_table() {
  local restore_source restore_target
  restore_target=$(lift_packet_limit target)
  {
    echo "$restore_target
      SET foreign_key_checks = OFF, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'; TRUNCATE $1;"
    restore_source=$(lift_packet_limit source)
    source_sql "$restore_source SELECT $4 FROM $1" --quick | insert="INSERT INTO $1 ($2) VALUES " format_rows "$3"
  } | target_client
}

copy_different_tables() {
  local rows table columns kinds expressions count=0 total
  total=$(wc -l < different)
  while IFS=$'\t' read -r rows table columns kinds expressions _; do
    count=$((count + 1))
    progress "copying table $count of $total: ${table//\`/}, $rows rows"
    copy_table "$table" "$columns" "$kinds" "$expressions"
  done < different
}
