#!/bin/bash
set -eu
. /scripts/common.sh
trap 'exit 1' TERM
rm -f /run/redis/stopping /run/redis/damaged
# Redis has no option to check its settings, but it stops at the first invalid one
error=$(redis-server "$@" --end-of-settings 2>&1 | tail -n 2 | tr '\n' ' ')
if [[ $error == '>>> '* && $error != *end-of-settings* ]]; then
  echo "Redis rejects a setting (${error:4:-1}): correct it, or remove it with --setting KEY-" |
    tee /dev/termination-log
  exit 78
fi
# The primary comes from guard.sh at pod startup, and from the local Sentinel after a crash
until primary=$(elected 2> /dev/null); do sleep 0.2; done
[ -e /run/redis/started ] || primary=$(< /run/redis/primary)
touch /run/redis/started
# Without the manifest, Redis would start empty
[[ -e /data/empty || -e /data/appendonlydir/appendonly.aof.manifest ]] || exec bash /scripts/damaged.sh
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
{
  listener 6379
  printf '%s\n' "masteruser ${member:?}" "masterauth $(quoted_password)"
  acl_users "$permissions"
} > /run/redis/secrets.conf
reload() {
  server config set tls-cert-file /tls/tls.crt || return
  rules=$(acl_users "$permissions")
  while read -ra rule; do server acl setuser "${rule[@]:1}" || return; done <<< "$rules"
  server acl users | while read -r user; do
    [[ $user == "$member" || $rules == *"user $user "* ]] || server acl deluser "$user"
  done
}
while sleep 2; do
  if ! is_current "$loaded" && current=$(secrets_version) && reload > /dev/null; then
    loaded=$current
    echo "reloaded the certificate and the users"
  fi
done &

# A volume without a record is new, and gets the rule for all servers. A --setting replaces that of quorum.sh
if [[ ! " ${*,,} " =~ \ --min-(replicas|slaves)-to-write\  ]]; then
  [[ $(cat /data/servers 2> /dev/null) == [1-"${servers:?}"] ]] || record_servers
  set -- --min-replicas-to-write $(($(< /data/servers) / 2)) "$@"
  bash /scripts/quorum.sh &
fi

# Replication offsets do not survive a restart, so the time of the last write is published for survey.sh. A lagging
# replica's writes are older than its files, so it publishes the time when it fell behind
written=$(find /data -path '/data/appendonlydir/appendonly.aof.*' -printf '%T@\n' -o -name lost+found -prune |
  sort -n | tail -n 1)
[ ! -e /data/lagging ] || written=$(stat -c %Y /data/lagging)
[ ! -e /data/empty ] || written=0
bash /scripts/takeover.sh &
bash /scripts/reserve.sh &

damage='(Bad file format|Unknown command .*|Unexpected end of file|Unrecoverable error) reading the append only file'
damage+='|AOF loading aborted|AOF MANIFEST FILE ERROR|truncated file is not the last|append log file .* exist'
damage+='|# Internal error in RDB reading|Unable to obtain the AOF file|^loading:1'  # The last is in a crash report
exec 3> >(exec sed -uE "/$damage/w /run/redis/errors")
logger=$!
# A server cannot be promoted until it has replicated since its start (priority 0, until ready.sh changes it)
redis-server --include /run/redis/secrets.conf --unixsocket /run/redis/redis.sock --dir /data --appendonly yes \
  --repl-diskless-sync-delay 0 --replica-announce-ip "$HOSTNAME.$domain" --replica-priority 0 \
  --proc-title-template "{title} last-write=${written:-0}" "$@" >&3 3>&- &
pid=$! status=0
exec 3>&-
trap 'kill $pid; wait $pid || status=$?; wait $logger; exit $status' TERM
wait $pid || status=$?
[[ $status != 0 && $status != 137 ]] || exit $status
wait $logger
[ -s /run/redis/errors ] || exit $status
exec bash /scripts/damaged.sh
