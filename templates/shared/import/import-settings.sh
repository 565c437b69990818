#!/bin/bash
# Chooses the settings and the credentials with which the target behaves like the source. import.sh sources this file.
declare -A input
declare origin is_copied source_password

# Usage: setting KEY. Prints the user's value, in whichever spelling.
setting() { echo "${input[SETTING_$1]-${input[SETTING_${1//_/-}]-}}"; }

# Usage: adopt KEY EXPRESSION DEFAULT
adopt() {
  local value
  [ -z "$(setting "$1")" ] || return 0
  [[ $1 != collation_server || -z $(setting character_set_server) ]] || return 0
  value=$(source_sql "SELECT $2")
  [ "$value" = "$3" ] || echo "stead.dev/setting: $1=$value"
}

# These settings change the results of the application's statements
adopt_settings() {
  local isolation=transaction_isolation division=ERROR_FOR_DIVISION_BY_ZERO zone lower_case given
  adopt character_set_server @@GLOBAL.character_set_server utf8mb4
  if is_mariadb; then
    isolation=tx_isolation
    adopt collation_server @@GLOBAL.collation_server utf8mb4_general_ci
    adopt sql_mode @@GLOBAL.sql_mode "STRICT_TRANS_TABLES,$division,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION"
    adopt event_scheduler "IF(@@event_scheduler = 'ON', 'ON', 'OFF')" OFF
    adopt max_allowed_packet 'GREATEST(@@GLOBAL.max_allowed_packet, 16 << 20)' $((16 << 20))
  else
    adopt collation_server @@GLOBAL.collation_server utf8mb4_0900_ai_ci
    # MySQL 8 has dropped this mode
    adopt sql_mode "TRIM(',' FROM REPLACE(CONCAT(',', @@GLOBAL.sql_mode), ',NO_AUTO_CREATE_USER', ''))" \
      "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,$division,NO_ENGINE_SUBSTITUTION"
    adopt max_allowed_packet 'GREATEST(@@GLOBAL.max_allowed_packet, 64 << 20)' $((64 << 20))
    adopt mysql_native_password "IF(COUNT(*), 'ON', 'OFF') FROM mysql.user
      WHERE plugin = 'mysql_native_password' AND $is_copied" OFF
  fi
  adopt transaction_isolation @@GLOBAL.$isolation REPEATABLE-READ

  adopt default_time_zone @@GLOBAL.time_zone SYSTEM
  zone=$(source_sql "SELECT IF(@@GLOBAL.time_zone = 'SYSTEM', @@system_time_zone, 'UTC')")
  [[ $zone == UTC || $(setting default_time_zone) ]] || problem "$origin uses its system's time zone $zone," \
    'and the new database would use UTC: name the zone, such as with --setting default_time_zone=Europe/Berlin'

  # The value 2 is for file systems that ignore case
  adopt lower_case_table_names '@@lower_case_table_names > 0' 0
  lower_case=$(source_sql 'SELECT @@lower_case_table_names > 0')
  given=$(setting lower_case_table_names)
  [ "${given:-$lower_case}" = "$lower_case" ] || problem "lower_case_table_names is $given, with which the" \
    "application would not find its tables: use --setting lower_case_table_names=$lower_case, like $origin"
}

# Prints a pattern for the authentication plugins that the target will have. A library has the name of its plugin.
expected_plugins() {
  local plugins='caching_sha2_password|sha256_password|auth_socket' libraries
  ! is_mariadb || plugins='mysql_old_password|unix_socket'
  libraries=$(setting plugin_load_add | sed -E 's/\.so//g; s/auth_//g; s/[^a-z0-9_]+/|/g')
  [[ $(setting mysql_native_password) == @(OFF|off|0) ]] || plugins+='|mysql_native_password'
  echo "$plugins${libraries:+|$libraries}"
}

put_secret() { echo "stead.dev/secret: $1=$(printf %s "$2" | base64 -w 0)"; }
count_accounts() { source_sql "SELECT COUNT(*) FROM mysql.user WHERE user = $(string "$1") AND ${2:-TRUE}"; }

# The servers apply the Secret's passwords, so it gets those of the source. If the password of the Secret's user is
# unknown, the Secret gets another user, and the source's account is copied like any other.
adopt_credentials() {
  local user=${input[ENV_MARIADB_USER]:-${input[ENV_MYSQL_USER]-}}
  local password=${input[ENV_MARIADB_PASSWORD]:-${input[ENV_MYSQL_PASSWORD]-}}
  local database=${input[ENV_MARIADB_DATABASE]:-${input[ENV_MYSQL_DATABASE]-}}
  local LC_ALL=C accounts suffix=1
  [[ ${input[SOURCE_USER]:-root} != root || -z $source_password ]] || put_secret admin-password "$source_password"

  accounts=$(count_accounts "$user")/$(count_accounts "$user" "host = '%' AND ssl_type = ''")
  if [[ $accounts == 1/1 && $user/$database =~ ^[[:alnum:]_-]{1,32}/[[:alnum:]_-]{1,64}$ ]] &&
    [[ $user != root && $user != mysql && $password ]] && accepts "$user" "$password" --database="$database"; then
    put_secret username "$user"
    put_secret password "$password"
    put_secret database "$database"
    return
  fi
  user=${input[SECRET_username]}
  while accounts=$(count_accounts "$user"); [ "$accounts" != 0 ]; do
    user=${input[SECRET_username]:0:28}_$((++suffix))
  done
  [ "$user" = "${input[SECRET_username]}" ] || put_secret username "$user"
}
