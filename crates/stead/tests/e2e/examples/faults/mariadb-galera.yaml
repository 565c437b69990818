set: mariadb
client: mariadb:10.11.18
secrets: [mariadb-credentials, mariadb-tls]
functions: |
  sql() {
    MYSQL_PWD=$(cat /secrets/mariadb-credentials/password) timeout 20 mariadb --host="$1.default.svc" --user=app \
      --ssl-verify-server-cert --ssl-ca=/secrets/mariadb-tls/ca.crt --connect-timeout=2 app -NBe "$2"
  }
setup: sql mariadb 'create table if not exists written (n int primary key)'
write: sql mariadb "insert into written values ($n)"
read: sql "$member.mariadb-pods" 'select concat("w", n) from written'
isPrimary: test "$(sql mariadb 'select @@hostname')" = "$member"
# A kill can reach a script's child before the script.
allowedErrors: ['line \d+: +\d+ Killed ']
cases:
- {fault: first-start, member: "0", at: 'Installing MariaDB'}
- {fault: first-start, member: "1", at: 'Requesting state transfer: success', ci: true}
- {fault: kill, member: primary}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-volume}
- {fault: lose-majority, member: replica, reports: MembersMissing, keeps: replicated}
# The last member to stop acknowledges writes on its own.
- {fault: lose-volume-stopped, keeps: replicated}
# The joiner has a partial copy.
- {fault: first-start, member: "2", at: 'Waiting for SST streaming to complete'}
