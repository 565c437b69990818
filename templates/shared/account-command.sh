#!/bin/bash
# Runs one step of `stead new --user` and its related flags, through the Service for writes. See templates/README.md.
declare -A secret
source /scripts/credentials.sh
source /scripts/accounts.sh
service=${HOSTNAME%-*}

refuse() { echo "$1"; exit 78; }
retry() { echo "${1:-Waiting for the primary...}"; exit 75; }

# Usage: run ROLE STATEMENTS
run() { bash /scripts/connect.sh "$1" "$service" --connect-timeout=5 -NB <<< "$2"; }
sql() { run admin "SET sql_mode = ''; $1" 2> /dev/null; }

check_user() {
  local obstacle
  obstacle=$(find_obstacle "$@") || retry
  [ -z "$obstacle" ] || refuse "$obstacle"
}

await_user() {
  check_user "$@"
  [ "${secret[user.$1.password]}" ] && run "user:$1" 'DO 1' 2> /dev/null && return
  retry "Waiting for the primary to add the user $1; its log reports any error..."
}

await_removal() {
  local active
  active=$(recorded name "is_active AND name = '$1'") || retry
  [ -z "$active" ] || retry "Waiting for the primary to remove the user $1..."
}

check_drop() {
  local count
  count=$(count_databases "$1") || retry
  [ "$count" != 0 ] || refuse "$service has no database $1: check the name"
}

drop() {
  local error
  error=$(run admin "SET lock_wait_timeout = 30; DROP DATABASE IF EXISTS \`$1\`" 2>&1) && return
  error=$(grep -m 1 '^ERROR' <<< "$error")
  # Only the errors of the statement name its line, and those from 2000 on come from the client
  [[ $error == 'ERROR '[13]*' at line '* ]] || retry
  refuse "cannot delete the database $1: ${error#*: }; remove the cause, and run this command again"
}

case $1 in
  check-user) check_user "${@:2}" ;;
  await-user) await_user "${@:2}" ;;
  await-removal) await_removal "$2" ;;
  check-drop) check_drop "$2" ;;
  drop) drop "$2" ;;
esac
