set: mariadb
client: mariadb:10.11
functions: |
  sql() { MYSQL_PWD=swordfish timeout 20 mariadb --host="$1" --user=root --connect-timeout=2 -NBe "$2"; }
setup: sql mariadb 'create database if not exists shop; create table if not exists shop.written (n int primary key)'
write: sql mariadb "insert into shop.written values ($n)"
read: sql "$member.mariadb-pods" 'select concat("w", n) from shop.written'
# All members are equal, except that this one bootstraps the cluster in a tie.
isPrimary: '[ "$member" = mariadb-0 ]'
cases:
- {fault: first-start, member: "0", at: 'Installing MariaDB'}
- {fault: first-start, member: "1", at: 'Requesting state transfer: success', ci: true}
- {fault: kill, member: primary}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-volume}
# The last member to stop acknowledges writes on its own.
- {fault: lose-volume-stopped, keeps: replicated}
