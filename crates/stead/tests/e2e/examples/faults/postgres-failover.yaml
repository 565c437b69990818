set: postgres
client: ghcr.io/zalando/spilo-15:3.0-p1
functions: |
  sql() { PGPASSWORD=swordfish PGCONNECT_TIMEOUT=3 timeout 10 /usr/lib/postgresql/15/bin/psql -h "$1" -U postgres -qtAc "$2"; }
setup: sql postgres 'create table if not exists written (w text)'
write: sql postgres "insert into written values ('w$n')"
read: sql "$member.postgres-pods" 'table written'
isPrimary: curl -sf -m 10 "http://$member.postgres-pods:8008/primary"
settled: |
  standby=$(sql postgres "select application_name from pg_stat_replication where sync_state = 'sync'") &&
    test -n "$standby" && curl -sf -m 10 "http://$standby.postgres-pods:8008/synchronous"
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
