set: postgres
client: timescale/timescaledb-ha:pg17.10-ts2.28.2-all-oss
functions: |
  sql() { PGPASSWORD=swordfish PGCONNECT_TIMEOUT=3 timeout 10 psql -h "$1" -U app -qtAc "$2"; }
setup: sql postgres 'create table if not exists written (w text)'
write: sql postgres "insert into written values ('w$n')"
read: sql "$member.postgres-pods" 'table written'
isPrimary: test "$(sql "$member.postgres-pods" 'select pg_is_in_recovery()')" = f
cases:
- {fault: first-start, member: "1", at: 'write-ahead log start point', ci: true}
- {fault: first-start, member: "0", at: 'creating configuration files', ci: true}
- {fault: first-start, member: "0", at: 'syncing data to disk'}
- {fault: kill, member: primary}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-volume}
- {fault: lose-volume-stopped}
- {fault: lose-majority, member: primary, reports: MembersMissing}
- {fault: lose-majority, member: replica, reports: NoPrimary}
