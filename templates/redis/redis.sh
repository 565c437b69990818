#!/bin/bash
set -eu
. /scripts/common.sh
trap 'exit 1' TERM
rm -f /run/redis/stopping
# The primary is read from the Service at pod startup, and from the local Sentinel after a crash
until primary=$(elected 2> /dev/null); do sleep 0.2; done
[ -e /run/redis/started ] || primary=$(< /run/redis/primary)
touch /run/redis/started
# A restarted primary yields to an eligible replica: a failover may already be in progress, and writes accepted
# here in the meantime would be lost
while [ "$primary" = "$HOSTNAME" ] && has_eligible_replica; do
  sleep 0.2
  until primary=$(elected); do sleep 0.2; done
done
[ "$primary" = "$HOSTNAME" ] || set -- "$@" --replicaof "$primary.${domain:?}" 6379

# The application cannot publish to channels that start with __, because the Sentinels trust __sentinel__:hello
permissions='~* &* +@all -@admin -publish (+publish &[^_]* &_[^_]*)'
loaded=$(secrets_version)
{ listener 6379; echo "masterauth $(quoted_password)"; acl_users "$permissions"; } > /run/redis/secrets.conf
reload() {
  server config set tls-cert-file /tls/tls.crt || return
  rules=$(acl_users "$permissions")
  while read -ra rule; do server acl setuser "${rule[@]:1}" || return; done <<< "$rules"
  server acl users | while read -r user; do
    [[ $user == default || $rules == *"user $user "* ]] || server acl deluser "$user"
  done
}
while sleep 2; do
  if ! is_current "$loaded" && current=$(secrets_version) && reload > /dev/null; then
    loaded=$current
    echo "reloaded the certificate and the users"
  fi
done &

# Replication offsets do not survive a restart, so the time of the last write is published for guard.sh
written=$(find /data -name lost+found -prune -o -name 'appendonly.aof.*' -printf '%T@\n' | sort -n | tail -n 1)
# A server cannot be promoted until it has replicated since its start (priority 0, until ready.sh changes it)
exec redis-server --include /run/redis/secrets.conf --unixsocket /run/redis/redis.sock --dir /data --appendonly yes \
  --repl-diskless-sync-delay 0 --replica-announce-ip "$HOSTNAME.$domain" --replica-priority 0 \
  --proc-title-template "{title} last-write=${written:-0}" "$@"
