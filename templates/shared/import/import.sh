#!/bin/bash
# Usage: import.sh check|vacant|start|finish|cancel. Imports a running MySQL or MariaDB server.
# `start` copies everything while the source is in use. `finish` closes the source, copies the tables that differ by
# then, and opens the target once none does. The source's table stead_import.import decides which of the two may open.
set -euo pipefail
shopt -s inherit_errexit extglob
phase=$1
declare -A input
declare stage source_stage origin
while IFS='' read -rd '' entry; do input[${entry%%=*}]=${entry#*=}; done
exec < /dev/null 3>&1

progress() { echo "$*" >&3; }
report_error() { echo "stead.dev/error: $*" >&3; }
refuse() { report_error "$*" && exit 78; }
retry() { progress "$*" && exit 75; }

source /scripts/credentials.sh
for part in clients accounts schema rows source check settings target; do
  # shellcheck source=/dev/null
  source "/scripts/import-$part.sh"
done

check() {
  connect_source
  check_version
  load_source_stage
  [ "$source_stage" != retired ] || refuse_retired
  check_role
  check_writable
  check_tables
  check_accounts "$(expected_plugins)"
  check_local_clients
  check_space
  check_json
  adopt_settings
  stop_at_problems
  dump_schema > /dev/null
  adopt_credentials
  check_tls
  echo "stead.dev/effect: $origin: gets an account and a database named stead_import; it keeps serving its clients"
}

vacant() {
  connect_source
  check_vacant
}

# Copies all that is not rows, and removes what would react to rows
copy_definitions() {
  copy_accounts
  copy_schema
  copy_grants
  close_target
  drop_triggers_and_events
}

copy_everything() {
  copy_definitions
  compare_tables
  copy_different_tables
  copy_triggers_and_events
}

start() {
  load_stage
  [ "$stage" != opened ] || refuse "the import is being finished: run ${input[COMMAND]} --finish-import"
  connect_source
  lock_source
  load_source_stage
  if [[ $stage == '' || $stage == new ]]; then
    [ "$source_stage" != retired ] || refuse_retired
    [ "$stage" ] || is_unchanged=true
    check_vacant
    check_again
    is_unchanged=false
    prepare_target
    close_target
    prepare_source
    record stage copying
  else
    require_own_source
    [ "$source_stage" = open ] || refuse "the import is being finished: run ${input[COMMAND]} --finish-import"
    check_again
  fi
  copy_everything
  record stage copied
  progress "copied $origin, which is still in use. Its later writes are copied by --finish-import, which stops the" \
    'application while it compares all tables and copies those that have changed'
}

# Ends with equal tables on both sides, while the source is closed
synchronize() {
  local round
  for round in 1 2 3; do
    close_source
    check_again
    copy_definitions
    compare_tables
    if [ ! -s different ]; then
      check_json
      stop_at_problems
      return 0
    fi
    ((round == 3)) || copy_different_tables
  done
  refuse "these tables still differ after two copies: $(summarize "$(cut -f 2 different)"); stop the clients that" \
    "write through the socket of $origin, and run the command again"
}

hand_over() {
  local transactions opening
  if [ "$source_stage" = open ]; then
    check_again
    # A changed schema means a full copy, which need not stop the application
    if [ "$(schema_checksum)" != "$(recorded schema)" ]; then copy_everything; fi
  fi
  record stage finishing
  [ "$source_stage" = handed-over ] || must_reopen=true
  synchronize
  transactions=$(source_sql 'XA RECOVER')
  [ -z "$transactions" ] || refuse "$origin has prepared XA transactions: commit them or roll them back"
  progress 'all tables are equal'
  copy_counters
  copy_triggers_and_events
  opening=$({ unlock_accounts; enable_events; } | base64 -w 0)
  record opening "$opening"
  retire_source
  must_reopen=false
  seal_source || progress "$origin may still run its events and accept writes from root@localhost, so stop it"
  record stage opened
}

finish() {
  load_stage
  if [ "$stage" != opened ]; then
    connect_source
    lock_source
    load_stage
    load_source_stage
    if [[ $stage == copied || $stage == finishing ]]; then
      require_own_source
      hand_over
    elif [[ $stage == new || $stage == copying || $source_stage != handed-over ]]; then
      refuse 'the first copy is incomplete: run the command with --import-from again'
    fi
  fi
  if [ "$stage" ]; then
    recorded opening | base64 -d | target_client --comments
    open_target
  fi
  progress "${input[NAME]} is open, and $origin rejects its clients from now on"
  progress "point the application at the host ${input[NAME]}.${input[NAMESPACE]}.svc, port 3306. Its account and its" \
    "password are unchanged; root has the admin-password of the Secret ${input[NAME]}-credentials"
}

cancel() {
  local opened="${input[NAME]} may already have writes that $origin lacks: run ${input[COMMAND]} --finish-import"
  load_stage
  [ "$stage" != opened ] || refuse "$opened"
  if can_log_in; then
    connect_source
    lock_source
    load_source_stage
    [ "$source_stage" != handed-over ] || refuse "$opened"
    release_source
  elif [ "$stage" = finishing ]; then
    refuse "cannot log in to $origin, which may be closed to its clients: start it, and run the command again"
  elif [ "$stage" ]; then
    progress "cannot log in to $origin: if it still exists, drop its account and its database stead_import"
  fi
  [ -z "$stage" ] || empty_target
  open_target
}

# Usage: is_transient STATUS. Succeeds after a signal, a lost connection, a change of the primary or a conflict.
is_transient() {
  local connection='200[2356]|2013|2026|1040|1053|1317|1927' role='1047|1290|1836'
  local conflict='1205|1213|1412|3101'
  grep -qE "(ERROR |error: |\()($connection|$role|$conflict)\b" errors || { (($1 > 128)) && ! grep -q ERROR errors; }
}

explain() {
  case $1 in
    'ERROR '@(1045|1130|1698|3118|4151)*)
      report_error "cannot log in ($1): set STEAD_IMPORT_PASSWORD to the password of ${input[SOURCE_USER]:-root}," \
        'or give a URL with an administrator that can log in over the network' ;;
    'ERROR 200'[235]*)
      report_error "cannot connect ($1): check that the server runs, and that no NetworkPolicy or firewall blocks" \
        "the pods of ${input[NAME]}" ;;
    *) report_error "$1" ;;
  esac
}

# Turns the failure of a client into a retry or a refusal. After a refusal, the application gets the source back.
on_exit() {
  local status=$1 error
  set +e
  if [[ $status != @(0|75|78) ]]; then
    error=$(grep -E -m 1 '^(ERROR|[a-z-]+dump:)' errors || tail -n 1 errors)
    if [[ $phase != @(check|vacant) ]] && is_transient "$status"; then
      progress "trying again after ${error:-a signal}"
      status=75
    else
      explain "${error:0:500}"
      status=78
    fi
  fi
  if [ "$status" = 78 ] && $must_reopen; then
    (set -e; reopen_source; record stage copied)
    # A condition would disable `set -e` in the subshell
    # shellcheck disable=SC2181
    if (($? == 0)); then progress "$origin accepts its clients again"; else status=75; fi
  fi
  if [ "$status" = 78 ] && $is_unchanged; then status=77; fi
  rm -rf "$work"
  exit "$status"
}

must_reopen=false is_unchanged=false
work=$(mktemp -d)
cd "$work"
exec 2> errors
trap 'on_exit $?' EXIT
case $phase in
  check | vacant | start | finish | cancel) "$phase" ;;
  *) refuse "unknown phase $phase" ;;
esac
