set: redis
client: redis:7
# As the README advises, a write counts when a replica has it, too.
write: |
  printf 'sadd written w%s\nwait 1 1000\n' "$n" | timeout 3 redis-cli -h redis | tr '\n' ' ' | grep -x '1 [12] '
read: timeout 5 redis-cli -e -h "$member.redis-pods" smembers written
isPrimary: timeout 5 redis-cli -h "$member.redis-pods" info replication | grep role:master
settled: |
  for i in 0 1 2; do
    timeout 5 redis-cli -h "redis-$i.redis-pods" -p 26379 info sentinel | grep 'status=ok.*slaves=2,sentinels=3' || exit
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
- {fault: lose-volume-stopped, member: replica}
- {fault: lose-two-volumes, keeps: replicated}
