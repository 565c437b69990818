#!/bin/bash
# Copies accounts and roles, with their passwords and grants. import.sh sources this file.
declare -A secret
declare account source_version

# The target has its own accounts for the server, its image and the administrator
is_maintenance="(user IN ('mysql', 'healthcheck', 'debian-sys-maint') AND host IN ('localhost', '127.0.0.1', '::1'))"
is_copied="user NOT IN ('root', 'mysql.sys', 'mysql.session', 'mysql.infoschema', 'mariadb.sys', 'stead_import')
  AND NOT $is_maintenance"

# Usage: list_accounts CONDITION. Prints the source's accounts. MySQL's roles are accounts too, and come first.
list_accounts() {
  local query="SELECT $account FROM mysql.user WHERE $is_copied AND $1"
  if is_mariadb; then
    query+=" AND is_role = 'N'"
  elif ((source_version >= 800)); then
    query+=' ORDER BY (user, host) IN (SELECT user, host FROM mysql.default_roles)'
  fi
  source_sql "$query"
}

list_roles() { ! is_mariadb || source_sql "SELECT QUOTE(user) FROM mysql.user WHERE is_role = 'Y' AND $1"; }

# The Secret defines the password of this account, so only its grants are copied
is_application() { echo "(user = $(literal username) AND host = '%')"; }

# Usage: show_accounts ACCOUNTS. Prints the statements that create them. MySQL's hashes have arbitrary bytes.
show_accounts() {
  { echo '/*!80017 SET print_identified_with_as_hex = ON */;' && for_each 'SHOW CREATE USER' '' "$1"; } |
    source_sql | sed 's/$/;/'
}

drop_accounts() {
  local accounts roles user
  accounts=$(recorded accounts)
  roles=$(recorded roles)
  user=$(literal username)
  {
    for_each 'DROP USER IF EXISTS' '' "$(grep -vxF "$user@'%'" <<< "$accounts")"
    for_each 'DROP ROLE IF EXISTS' '' "$roles"
    echo "REVOKE ALL PRIVILEGES, GRANT OPTION FROM $user; GRANT ALL ON \`${secret[database]//_/\\_}\`.* TO $user;"
  } | target_client
  ! is_mariadb || target_sql "SELECT 'REVOKE ALL PRIVILEGES, GRANT OPTION FROM PUBLIC;' FROM mysql.user
    WHERE user = 'PUBLIC' AND is_role = 'Y'" | target_client
}

# Recreates the accounts, which stay locked until the target opens. Views need their definers, so this comes first.
copy_accounts() {
  local accounts roles
  accounts=$(list_accounts "NOT $(is_application)")
  roles=$(list_roles "user != 'PUBLIC'")
  drop_accounts
  record accounts "$accounts"
  record roles "$roles"
  {
    for_each 'DROP USER IF EXISTS' '' "$accounts"
    for_each 'CREATE ROLE' '' "$roles"
    show_accounts "$accounts"
    for_each 'ALTER USER' ' ACCOUNT LOCK' "$accounts"
  } | target_client
}

# Grants on tables and routines need those to exist, so this comes after the schema
copy_grants() {
  local grantees method="[a-z0-9_]+( USING '[^']*')?"
  grantees=$(list_accounts TRUE; list_roles TRUE)
  # MariaDB repeats the passwords here. MySQL 8.4 has split the privilege SET_USER_ID.
  for_each 'SHOW GRANTS FOR' '' "$grantees" | source_sql | LC_ALL=C sed -E "
    s/ IDENTIFIED (BY PASSWORD '[^']*'|VIA $method( OR $method)*)//
    s/^(GRANT [A-Z_,]*)SET_USER_ID/\1SET_ANY_DEFINER,ALLOW_NONEXISTENT_DEFINER/
    s/$/;/" > grants.sql
  target_client --force < grants.sql 2> grant-errors || grep -q ^ERROR grant-errors
  # A source keeps the grants on tables (1146) and columns (1054) that were dropped
  if grep ^ERROR grant-errors | grep -vE '^ERROR (1146|1054) ' >&2; then return 1; fi
}

# Prints the statements that unlock the copied accounts, except for those that were locked before the import
unlock_accounts() {
  local accounts
  accounts=$(list_accounts "NOT $(is_application) AND
    BINARY CONCAT('ALTER USER IF EXISTS ', $account, ' ACCOUNT UNLOCK') IN (SELECT statement FROM stead_import.reopen)")
  for_each 'ALTER USER' ' ACCOUNT UNLOCK' "$accounts"
}
