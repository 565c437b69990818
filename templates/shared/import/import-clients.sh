#!/bin/bash
# Runs SQL on both servers, and builds it from names. import.sh sources this file.
declare -A input

# Parts of queries, for the other files
# shellcheck disable=SC2034
user_schemas="NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'stead_import')" \
  account="CONCAT(QUOTE(user), '@', QUOTE(host))" \
  has_host_name="(host RLIKE '[a-zA-Z]' AND host != 'localhost' AND host NOT LIKE '%:%')"

# These print SQL expressions that quote the names in columns
quoted() { echo "CONCAT('\`', REPLACE($1, '\`', '\`\`'), '\`')"; }
qualified() { echo "CONCAT($(quoted "$1"), '.', $(quoted "$2"))"; }

# Prints text as an SQL string
string() {
  local text=${1//\\/\\\\}
  echo "'${text//\'/\'\'}'"
}

# Usage: for_each PREFIX SUFFIX LINES. Prints a statement for each line.
for_each() {
  local line
  while IFS='' read -r line; do [ -z "$line" ] || echo "$1 $line$2;"; done <<< "$3"
}

client=mysql
! is_mariadb || client=mariadb
# Sessions ignore the servers' custom defaults. A binary collation can be compared with any other.
client_options=(--binary-mode --raw --batch --skip-column-names --skip-reconnect --connect-timeout=10
  --init-command="SET NAMES utf8mb4 COLLATE utf8mb4_bin, sql_mode = '', time_zone = '+00:00', autocommit = ON,
    sql_select_limit = 18446744073709551615, sql_big_selects = ON, sql_safe_updates = OFF,
    net_read_timeout = 3600, net_write_timeout = 3600, wait_timeout = 86400 /*M! , max_statement_time = 0 */
    /*!50708 , max_execution_time = 0 */ /*!80003 , information_schema_stats_expiry = 0 */")

source_user=${input[SOURCE_USER]:-root}
source_password=${input[SOURCE_PASSWORD]-${input[ENV_MARIADB_ROOT_PASSWORD]:-${input[ENV_MYSQL_ROOT_PASSWORD]-}}}
tls_options=()

# Sets `tls_options` from the URL. Without ssl-mode, TLS is used if the source offers it.
choose_tls() {
  local bundle=/etc/ssl/certs/ca-certificates.crt query=${input[SOURCE_QUERY]:-ssl-mode=PREFERRED}
  [ -e $bundle ] || bundle=/etc/pki/tls/certs/ca-bundle.crt
  case $client:${query,,} in
    mysql:ssl-mode=@(disabled|preferred|required)) tls_options=("--$query" --get-server-public-key) ;;
    mysql:ssl-mode=verify_identity) tls_options=("--$query" --ssl-ca="$bundle") ;;
    mariadb:ssl-mode=disabled) tls_options=(--skip-ssl) ;;
    mariadb:ssl-mode=@(preferred|required)) tls_options=(--ssl --skip-ssl-verify-server-cert) ;;
    mariadb:ssl-mode=verify_identity) tls_options=(--ssl-verify-server-cert --ssl-ca="$bundle") ;;
    *) refuse "the URL's query must be ssl-mode=DISABLED, PREFERRED, REQUIRED or VERIFY_IDENTITY" ;;
  esac
}

# Usage: source_client PROGRAM [ARGUMENTS]
source_client() {
  MYSQL_PWD=$source_password "$1" --no-defaults --protocol=tcp --user="$source_user" "${tls_options[@]}" \
    --host="${input[SOURCE_ADDRESS]:-${input[SOURCE_HOST]}}" --port="${input[SOURCE_PORT]}" \
    --default-character-set=utf8mb4 --max-allowed-packet=1G "${@:2}"
}

# Runs the statements in stdin, as the container's user
target_client() {
  local user=root
  ! is_mariadb || user=mysql
  $client --user=$user --default-character-set=utf8mb4 --max-allowed-packet=1G "${client_options[@]}" "$@"
}

# Usage: source_sql [STATEMENTS [ARGUMENTS]]. Without statements, it runs those in stdin.
source_sql() { statements "${1-}" | source_client $client "${client_options[@]}" "${@:2}"; }
target_sql() { statements "${1-}" | target_client "${@:2}"; }
statements() { if [ "$1" ]; then echo "$1"; else cat; fi; }

# Usage: has_import_table source|target TABLE. Prints 1 or 0.
has_import_table() {
  "$1_sql" "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'stead_import' AND table_name = '$2'"
}

# Usage: version_number TEXT. Prints 804 for 8.4.10, and 1011 for 10.11.18.
version_number() { [[ $1 =~ ([0-9]+)\.([0-9]+)\. ]] && echo $((BASH_REMATCH[1] * 100 + BASH_REMATCH[2])); }

# Usage: accepts USER PASSWORD [ARGUMENTS]
accepts() { source_user=$1 source_password=$2 source_sql 'DO 1' "${@:3}" 2> /dev/null; }

can_log_in() {
  choose_tls
  accepts stead_import "$source_password" || accepts "$source_user" "$source_password"
}

# Logs in as the import's own account if it exists, and sets `source_version` and `source_release`
connect_source() {
  local cipher
  choose_tls
  if source_user=stead_import source_sql 'DO 1' 2> login; then
    source_user=stead_import
  elif grep -E '^ERROR (200[2356]|2013)' login >&2; then
    return 1
  fi
  source_release=$(source_sql 'SELECT @@version')
  # shellcheck disable=SC2034
  source_version=$(version_number "$source_release")
  # MariaDB's client falls back to plain text
  cipher=$(source_sql "SHOW SESSION STATUS LIKE 'Ssl_cipher'" | cut -f 2)
  [[ $cipher || ${input[SOURCE_QUERY]-} != *=@(required|REQUIRED) ]] ||
    refuse "${input[SOURCE]} does not offer TLS: enable it there, or remove ssl-mode from the URL"
}

# The table stead_import.state of the target has the progress of the import
recorded() { target_sql "SELECT value FROM stead_import.state WHERE name = '$1'"; }
record() { target_sql "REPLACE INTO stead_import.state VALUES ('$1', $(string "$2"))"; }

# Prints the first of the given lines, separated by commas
summarize() {
  local limit=10 lines text
  mapfile -t lines <<< "$1"
  printf -v text '%s, ' "${lines[@]:0:limit}"
  if ((${#lines[@]} > limit)); then echo "${text}and $((${#lines[@]} - limit)) more"; else echo "${text%, }"; fi
}
