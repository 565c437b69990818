set: redis
client: redis:7.4.11
secrets: [redis-credentials, redis-tls]
functions: |
  cli() {
    REDISCLI_AUTH=$(cat "/secrets/redis-credentials/$1") timeout 5 \
      redis-cli -e --tls --cacert /secrets/redis-tls/ca.crt --user $2 -h $3
  }
  app() { cli password app "$*"; }
  admin() { cli admin-password admin "$*"; }
# As the README advises, a write counts when a replica has it, too.
write: |
  printf 'sadd written w%s\nwait 1 1000\n' "$n" | app redis | tr '\n' ' ' | grep -x '1 [12] '
read: app "$member.redis-pods" smembers written
isPrimary: app "$member.redis-pods" info replication | grep role:master
settled: |
  for i in 0 1 2; do
    admin "redis-$i.redis-pods" -p 26379 info sentinel | grep 'status=ok.*slaves=2,sentinels=3' || exit
  done
cases:
- {fault: first-start, member: "0", at: Redis is starting}
- {fault: lose-volume-stopped, keeps: replicated, ci: true}
- {fault: lose-volume, ci: true}
- {fault: kill}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-majority, member: primary, reports: MembersMissing, keeps: replicated}
- {fault: lose-majority, member: replica, reports: MembersMissing, keeps: replicated}
- {fault: lose-volume-stopped, member: replica, ci: true}
- {fault: lose-two-volumes, keeps: replicated}
