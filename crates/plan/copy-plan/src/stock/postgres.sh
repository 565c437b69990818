# shellcheck shell=bash
begin "$PGDATA" global/pg_control
# A standby gets the change from its primary
[ ! -e "$PGDATA/standby.signal" ] || exit 0
chmod 700 "$PGDATA" || true
rm -f "$PGDATA/postmaster.pid"
password=$(value POSTGRES_PASSWORD)
password=${password//\'/\'\'}
# The limits permit any slots and prepared transactions that the server's own options do
as_user postgres postgres --single -c exit_on_error=on -c log_min_error_statement=panic -c log_statement=none \
  -c wal_level=logical -c max_replication_slots=256 -c max_prepared_transactions=256 template1 > /dev/null << END
create temporary table chosen as select nullif('$password', '') as secret
do 'declare account name; begin for account in select rolname from pg_authid where rolpassword is not null loop \
execute format(''alter role %I password %L'', account, (select secret from chosen)); end loop; end'
vacuum full pg_authid
END
finish
