#!/bin/bash
# Keeps the running server in its role, and applies the Secrets whenever they change. Failed steps are retried.
declare -A secret
source /scripts/lib.sh
source /scripts/group.sh
source /scripts/accounts.sh

# Offline mode disconnects clients and keeps them out
serve() { sql 'SET GLOBAL offline_mode = OFF'; }
close() { applied='' && sql 'SET GLOBAL offline_mode = ON, GLOBAL event_scheduler = OFF, GLOBAL super_read_only = ON'; }

lead() {
  [ "$applied" != "${secret[*]@Q}" ] || return 0
  # A primary that was copied from a replica has that replica's settings
  stop_following && apply_accounts && sql 'SET GLOBAL event_scheduler = ON' || return
  applied=${secret[*]@Q}
  reconcile_users
  report 'applied the credentials'
}

follow() {
  if [ "$following_with" != "${secret[replication-password]}" ]; then
    # This also discards a damaged relay log. By default, MySQL 8.4 stops reconnecting after ten attempts.
    stop_following && sql "CHANGE REPLICATION SOURCE TO SOURCE_HOST='$(address 0)', SOURCE_AUTO_POSITION=1,
        SOURCE_USER='replication', SOURCE_PASSWORD=$(literal replication-password),
        SOURCE_SSL=1, SOURCE_SSL_CA='/tls/ca.crt', SOURCE_SSL_VERIFY_SERVER_CERT=1,
        SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=2000000000 FOR CHANNEL '';
      START REPLICA FOR CHANNEL ''" && serve || return
    following_with=${secret[replication-password]}
    report 'applied the credentials'
  elif [ -e /tmp/stopped ]; then  # Written by ready.sh
    rm /tmp/stopped
    check_binary_logs 0
  fi
}

stop_following() { sql "STOP REPLICA FOR CHANNEL ''; RESET REPLICA ALL FOR CHANNEL ''" && following_with=''; }

# Usage: check_binary_logs ORDINALS. Has start.sh replace the data if those servers have all of its transactions, but
# none still has the binary log that follows them.
check_binary_logs() {
  local gtids i
  gtids=$(sql 'SELECT @@gtid_executed') || return
  for i; do
    holds "$i" "GTID_SUBSET('$gtids', @@gtid_executed) AND NOT GTID_SUBSET(@@gtid_purged, '$gtids')" || return 0
  done
  touch /tmp/outdated
  sql SHUTDOWN && exit
}

# A restart empties MEMORY tables. On their first use, a replica would log that as its own transaction, and diverge.
recreate_memory_tables() {
  local statements
  statements=$(sql "SELECT CONCAT('TRUNCATE ', sys.quote_identifier(table_schema), '.',
    sys.quote_identifier(table_name), ';') FROM information_schema.tables WHERE engine = 'MEMORY' AND @@read_only")
  [ "$statements" ] || return 0
  sql "SET sql_log_bin = OFF, GLOBAL super_read_only = OFF; $statements"
  close
}

applied='' following_with='' is_serving=false loaded=$(< /tls/tls.crt)
until sql 'DO 1' 2> /dev/null; do sleep 0.5; done
touch /tmp/started
recreate_memory_tables
until read_secret && check_secret; do sleep 2; done
while true; do
  if has_changed /credentials && (read_secret && check_secret); then read_secret; fi
  if wants_group; then
    reconcile_group
  elif is_first; then
    lead && ! $is_serving && serve && is_serving=true
  else
    follow
  fi
  reconcile_users
  if has_changed /tls; then certificate=$(< /tls/tls.crt); fi
  if [ "$loaded" != "$certificate" ] && sql 'SET sql_log_bin = OFF; ALTER INSTANCE RELOAD TLS'; then
    loaded=$certificate
    echo 'loaded the new certificate'
  fi
  nap
done
