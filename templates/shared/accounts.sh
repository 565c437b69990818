#!/bin/bash
# Applies the further users of the Secret to MySQL or MariaDB. Other scripts source this file, and define `sql`.
# The table mysql.stead_users tells these users from those that were created in another way.
declare -A secret
declare -a users
declare applied
reconciled_users='' attempted_users='' next_users_attempt=0 counted_users=0 refusal=''

# Usage: recorded COLUMNS CONDITION. The table is created with the first user.
recorded() {
  local count
  count=$(sql "SELECT COUNT(*) FROM information_schema.tables
    WHERE table_schema = 'mysql' AND table_name = 'stead_users'") || return
  [ "$count" = 0 ] || sql "SELECT $1 FROM mysql.stead_users WHERE $2"
}

count_databases() {
  sql "SELECT COUNT(*) FROM information_schema.schemata
    WHERE CAST(schema_name AS BINARY) = IF(@@lower_case_table_names, LOWER('$1'), '$1')"
}

# Usage: find_obstacle USER read|write DATABASE. Prints the reason why the user cannot be added, if there is one.
find_obstacle() {
  local LC_ALL=C accounts access databases
  if [[ ! "$1 $2 $3" =~ ^[a-z][-_a-z0-9]{0,31}\ (read|write)\ [-_[:alnum:]]{1,64}$ ||
    ${3,,} =~ ^(mysql|sys|(information|performance)_schema)$ ]]; then
    echo "the key user.$1.access of the Secret is invalid: remove the user with --remove-user"
    return
  fi
  # In this order, because another member may be adding the user
  accounts=$(sql "SELECT COUNT(*) FROM mysql.user WHERE user = '$1'") && access=$(recorded access "name = '$1'") &&
    databases=$(count_databases "$3") || return
  if [[ $accounts != 0 && ! $access ]]; then
    echo "the user $1 exists already, and keeps its password and rights: choose another name with --user"
  elif [[ $access && $access != "$2 $3" ]]; then
    echo "the user $1 was created with ${access/ / access to }, which cannot change: choose another name with --user"
  elif [[ $2 == read && $databases == 0 ]]; then
    echo "the database $3 does not exist: check the name, or first add it with only --database"
  fi
}

# The account is unlocked last, so a user that can log in has all its rights
add_user() {
  local access database obstacle databases identity privileges='SELECT, SHOW VIEW'
  read -r access database <<< "${secret[user.$1.access]-}"
  obstacle=$(find_obstacle "$1" "$access" "$database") || return
  if [ "$obstacle" ]; then
    [ "$attempted_users" = "$applied" ] || echo "cannot apply $1: $obstacle"
    refusal=${refusal:-"cannot apply the user $1: $obstacle"}
    return 1
  fi
  [ "$access" = read ] || privileges=ALL
  identity="BY $(literal "user.$1.password")"
  ! is_mariadb || identity="VIA $(method "user.$1.password")" || return
  databases=$(count_databases "$database") || return
  [ "$databases" != 0 ] || sql "CREATE DATABASE IF NOT EXISTS \`$database\`" || return
  sql "CREATE TABLE IF NOT EXISTS mysql.stead_users
      (name VARCHAR(32) PRIMARY KEY, access VARCHAR(70) NOT NULL, is_active BOOL NOT NULL) ENGINE = InnoDB;
    INSERT INTO mysql.stead_users VALUES ('$1', '$access $database', TRUE) ON DUPLICATE KEY UPDATE is_active = TRUE;
    CREATE USER IF NOT EXISTS '$1' ACCOUNT LOCK;
    GRANT $privileges ON \`${database//_/\\_}\`.* TO '$1';
    ALTER USER '$1' IDENTIFIED $identity ACCOUNT UNLOCK"
}

# Prints the condition for the users that the Secret lacks. A restored copy has those of its original.
is_unwanted() { echo "name NOT IN ($(printf "'%s', " "${users[@]}")'')"; }

# Locks instead of dropping, because views, triggers and routines stop working without their definer
lock_removed_users() {
  local statements
  statements=$(recorded "CONCAT('ALTER USER IF EXISTS ', QUOTE(name), ' ACCOUNT LOCK;')" "$(is_unwanted)") || return
  [ -z "$statements" ] || sql "$statements UPDATE mysql.stead_users SET is_active = FALSE WHERE $(is_unwanted); COMMIT"
}

# Fails while this server has not received the lock of a removed user
end_removed_sessions() {
  local unlocked locked statements=''
  unlocked=$(recorded name "is_active AND $(is_unwanted)") && locked=$(recorded 'QUOTE(name)' 'NOT is_active') || return
  [ -z "$locked" ] || statements=$(sql "SELECT CONCAT('KILL ', id, ';') FROM information_schema.processlist
    WHERE user IN (${locked//$'\n'/,})") || return
  [ -z "$statements" ] || sql "$statements" || return
  [ -z "$unlocked" ]
}

apply_users() {
  local user access result=0
  refusal=''
  lock_removed_users || result=1
  for access in write read; do  # A reader needs the database that a writer creates
    for user in "${users[@]}"; do
      [[ ${secret[user.$user.access]-} != "$access "* ]] || add_user "$user" || result=1
    done
  done
  echo "$refusal" > /tmp/refused-user  # The readiness probe adds this to its report on writes
  return $result
}

# Each user can have max_user_connections, so the server needs that many more to keep its reserve for replication
make_room() {
  local added=$((${#users[@]} - counted_users))
  [ $added != 0 ] || return 0
  sql "SET GLOBAL max_connections = CAST(@@max_connections AS SIGNED)
    + $added * CAST(@@GLOBAL.max_user_connections AS SIGNED)" || return
  counted_users=${#users[@]}
}

# Always succeeds: a user that cannot be applied is retried, and does not keep the server from serving the others.
# Only a server that has applied the rest of this Secret changes the users.
reconcile_users() {
  local state="${secret[*]@Q}" result=0
  [ "$applied" = "$state" ] || state="following $state"
  [ "$reconciled_users" != "$state" ] || return 0
  [ "$attempted_users" != "$state" ] || ((SECONDS >= next_users_attempt)) || return 0
  make_room || result=1
  [ "$applied" != "$state" ] || apply_users || result=1
  end_removed_sessions || result=1
  attempted_users=$state next_users_attempt=$((SECONDS + 5)) reconciled_users=''
  [ $result != 0 ] || reconciled_users=$state
}
