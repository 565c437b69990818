#!/bin/bash
# Applies the Secrets to the running server, at its start and whenever they change. Failed steps are retried.
set -u
declare -A secret
source /scripts/lib.sh

configure() {
  if is_primary; then
    # A primary that was copied from a replica has that replica's settings
    sql 'RESET REPLICA ALL' && apply_accounts
  elif [ "$replicating_with" != "${secret[replication-password]}" ]; then
    # By default, MySQL 8.4 stops reconnecting after ten attempts
    sql "STOP REPLICA; RESET REPLICA;
      CHANGE REPLICATION SOURCE TO SOURCE_HOST='$(address 0)', SOURCE_AUTO_POSITION=1,
        SOURCE_USER='replication', SOURCE_PASSWORD=$(literal replication-password),
        SOURCE_SSL=1, SOURCE_SSL_CA='/tls/ca.crt', SOURCE_SSL_VERIFY_SERVER_CERT=1,
        SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=2000000000;
      START REPLICA" && replicating_with=${secret[replication-password]}
  fi
}

applied='' replicating_with='' loaded=$(< /tls/tls.crt)
until sql 'DO 1' 2> /dev/null; do sleep 0.5; done
while true; do
  read_secret
  # Offline mode keeps clients and other members out until the server is configured
  if [ "$applied" != "${secret[*]@Q}" ] && check_secret && configure && sql 'SET GLOBAL offline_mode = OFF'; then
    applied=${secret[*]@Q}
    report 'applied the credentials'
  fi
  certificate=$(< /tls/tls.crt)
  if [ "$loaded" != "$certificate" ] && sql 'ALTER INSTANCE RELOAD TLS' --init-command='SET sql_log_bin = OFF'; then
    loaded=$certificate
    echo 'loaded the new certificate'
  fi
  sleep 2
done
