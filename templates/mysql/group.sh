#!/bin/bash
# The part of watch.sh for Group Replication. MySQL elects the primary; this file starts or joins the group, and routes
# the Service for writes.
declare -A secret
declare name ordinal writer following_with
source /scripts/service.sh
members=performance_schema.replication_group_members
was_primary=false next_routing=0 account_password='' channel_password=''

reconcile_group() {
  local state read_only offline copies
  read -r state read_only offline copies < <(session=watch sql "SELECT
    IFNULL(MAX(IF(member_id = @@server_uuid, member_state, NULL)), 'OFFLINE'), @@read_only, @@offline_mode,
    SUM(member_state != 'RECOVERING') FROM $members") || return
  if [ "$channel_password" != "${secret[replication-password]}" ]; then
    sql "CHANGE REPLICATION SOURCE TO SOURCE_USER='replication', SOURCE_PASSWORD=$(literal replication-password)
      FOR CHANNEL 'group_replication_recovery'" && channel_password=${secret[replication-password]}
  fi
  case $state in
    OFFLINE) prepare_account && find_group ;;
    ERROR) report 'this member has left the group after an error: see its log' && sql 'STOP GROUP_REPLICATION' ;;
    RECOVERING) report 'catching up with the group' ;;
    ONLINE)
      if [ "$read_only" = 0 ]; then
        was_primary=true
        if [ "$copies" -lt 2 ]; then update_account_locally; else lead; fi
        route
      elif $was_primary && load_writer && [ "$writer" != "$HOSTNAME" ]; then
        # Pooled connections would stay on the previous primary, which rejects their writes
        close && was_primary=false next_routing=0 offline=1
      fi
      # A group shrinks when members leave, so the last one would count as a majority
      if [ "$copies" -lt 2 ]; then
        report 'waiting for a second member to join the group'
        sql 'SET GLOBAL offline_mode = ON'
      elif [ "$offline" = 1 ]; then
        serve && report 'this member is online'
      fi ;;
  esac
}

# The update fails if the Service has changed since the check, so a previous primary cannot overwrite its successor
route() {
  ((SECONDS >= next_routing)) && load_writer || return
  local condition="NOT @@read_only AND AVG(member_state = 'UNREACHABLE') < 0.5"
  [ "$(session=watch sql "SELECT $condition FROM $members")" = 1 ] &&
    set_writer "$HOSTNAME" && next_routing=$((SECONDS + 10))
}

# Members log in to each other, so one that has missed a change of the password could never receive it
prepare_account() {
  [ "$account_password" != "${secret[replication-password]}" ] || return 0
  close && stop_following && sql "SET sql_log_bin = OFF, GLOBAL super_read_only = OFF;
    ALTER USER replication IDENTIFIED BY $(literal replication-password);
    GRANT CONNECTION_ADMIN, GROUP_REPLICATION_STREAM ON *.* TO replication;
    SET GLOBAL super_read_only = ON" && account_password=${secret[replication-password]}
}

# A primary that is alone must not replicate a change of an account, which blocks logins until the group commits it.
# If a second member joins meanwhile, the commit waits for that member, which waits to log in.
update_account_locally() {
  [ "$account_password" != "${secret[replication-password]}" ] || return 0
  sql "SET sql_log_bin = OFF; ALTER USER replication IDENTIFIED BY $(literal replication-password)" &&
    account_password=${secret[replication-password]}
}

# Sorts the ordinals of all servers into the arrays below. `positions` has the transactions of those outside a group,
# including the ones that they have received but not applied. The order of the queries matters: see bootstrap.
survey() {
  online=() busy=() absent=() unconverted=() writable=() positions=() total=0
  local i row bootstraps state read_only gtids
  while i=$total && exists "$i"; do
    total=$((total + 1))
    if ! row=$(time_limit=10 remote "$i" "SELECT MAX(variable_value) FROM performance_schema.global_variables
        WHERE variable_name = 'group_replication_bootstrap_group';
      SELECT IF(SUM(member_state = 'UNREACHABLE' OR member_state != 'OFFLINE' AND member_host LIKE '$HOSTNAME.%'),
        'CHANGING', IFNULL(MAX(IF(member_id = @@server_uuid, member_state, NULL)), 'OFFLINE')), @@read_only
        FROM $members;
      SELECT CONCAT_WS(',', @@gtid_executed, MAX(received_transaction_set))
        FROM performance_schema.replication_connection_status
        WHERE channel_name = 'group_replication_applier'" 2> /dev/null); then
      remote "$i" 'DO 1' --port=3307 2> /dev/null || absent+=("$i")
      continue
    fi
    read -rd '' bootstraps state read_only gtids <<< "$row"
    [ "$bootstraps" != NULL ] || unconverted+=("$i")
    if [ "$state" = ONLINE ]; then
      online+=("$i")
    elif [[ $state != OFFLINE || ($bootstraps == ON && $i != "$ordinal") ]]; then
      busy+=("$i")
    else
      positions[i]=$gtids
      [ "$read_only" = 1 ] || writable+=("$i")
    fi
  done
}

find_group() {
  survey
  # A copy of a member is a member, too
  if [ "$(sql 'SELECT LOCATE(@@group_replication_group_name, @@gtid_executed) > 0')" = 1 ]; then record_membership; fi
  if [ "${online[*]}" ]; then
    join_group
  elif ! has_joined_group && [ -z "${busy[*]}" ] && postpone_conversion; then
    return
  elif [ "${busy[*]}" ]; then
    close
    report "waiting for ${busy[*]/#/$name-} to finish a change of the group"
  elif [ "${absent[*]}" ]; then
    report "no group is running; waiting for ${absent[*]/#/$name-}, which may have the most transactions"
    # A majority serves reads meanwhile. Being Ready also lets stead rebuild the members of a lost node.
    if ((${#positions[@]} * 2 > total)) && has_joined_group; then serve; else close; fi
  else
    close && stop_following && is_newest && bootstrap
  fi
}

# Replication stays asynchronous until all servers have restarted with the plugin, and all tables are suitable.
# Fails if there is no such reason to wait.
postpone_conversion() {
  local tables query="SELECT CONCAT(table_schema, '.', table_name,
      IF(engine = 'InnoDB', ' has no primary key', CONCAT(' uses ', engine)))
    FROM information_schema.tables
    WHERE table_type = 'BASE TABLE' AND table_schema NOT IN ('mysql', 'sys', 'performance_schema')
      AND (engine != 'InnoDB' OR (table_schema, table_name) NOT IN
        (SELECT table_schema, table_name FROM information_schema.columns WHERE column_key = 'PRI')) ORDER BY 1"
  if is_first; then
    tables=$(sql "$query") || return 0
    [[ $tables || ${unconverted[*]} || (${absent[*]} && ${writable[*]}) ]] || return
    sql 'SET GLOBAL read_only = OFF' && lead && serve && route
  elif [ "${writable[*]}" = 0 ]; then
    load_writer && [ -z "$writer" ] && set_writer "$name-0"
    tables=$(MYSQL_PWD=${secret[admin-password]} remote 0 "$query" --user=root) || return 0
    if [ "$tables" ]; then
      echo "$tables"
      tables=$(sed '21{s/.*/the log lists more/;q}' <<< "$tables")
      echo "replication=group needs InnoDB tables with primary keys, but ${tables//$'\n'/, }:" \
        'alter these tables, or cancel the conversion with --set replication=async' > /tmp/refusal
      sql SHUTDOWN && exit
    fi
    follow
  else
    [[ $following_with && ${absent[*]} ]] || return
  fi
  return 0
}

# Succeeds if all servers are idle, and this is the first one that has the transactions of all
is_newest() {
  local i
  [ -z "${online[*]}${busy[*]}${absent[*]}${unconverted[*]}${writable[*]}" ] || return
  for i in "${!positions[@]}"; do
    contains "${positions[i]}" "${positions[*]/%/,}" || continue
    report "$name-$i has the most transactions and starts the group"
    [ "$i" = "$ordinal" ]
    return
  done
  report 'the members have diverged: compare their gtid_executed, and delete the PVC and the pod of those to discard'
  return 1
}

# Each candidate sets its flag before it checks the others again, so two cannot both start a group
bootstrap() {
  sql 'SET GLOBAL group_replication_bootstrap_group = ON' && survey && is_newest && start_group
  until sql 'SET GLOBAL group_replication_bootstrap_group = OFF'; do sleep 1; done
}

join_group() {
  local i gtids primary seeds=''
  close && stop_following && gtids=$(sql 'SELECT @@gtid_executed') && primary=$(find_primary) || return
  if holds "$primary" "NOT GTID_SUBSET('$gtids', @@gtid_executed)"; then
    report "this member has transactions that $name-$primary lacks: delete its PVC and its pod to discard them"
    return
  fi
  check_binary_logs "${online[@]}"
  # The group has all that the relay log has, which may be damaged
  sql "RESET REPLICA FOR CHANNEL 'group_replication_applier'" 2> /dev/null
  for i in "${online[@]}"; do seeds+=,$(address "$i"):3306; done
  report "joining the group of $name-$primary"
  account_password=''  # The transactions that this member has missed can set a previous password
  sql "SET GLOBAL group_replication_group_seeds = '${seeds#,}'" && start_group
}

record_membership() { has_joined_group || { touch /var/lib/mysql/group-member && sync /var/lib/mysql; }; }

start_group() {
  was_primary=false next_routing=0
  record_membership &&
    sql "SET GLOBAL group_replication_local_address = '$(address "$ordinal"):3306'; START GROUP_REPLICATION"
}
