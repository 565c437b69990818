#!/bin/bash
# Prepares the copy of a database for a branch. stead runs it in the primary's pod: see templates/README.md.
set -euo pipefail
PATH=/usr/lib/postgresql/$(< /data/current/PG_VERSION)/bin:$PATH
export PGUSER=postgres PGDATABASE=postgres PGHOST=/var/run/postgresql PGCLIENTENCODING=UTF8
export PGOPTIONS='-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0
  -c default_transaction_read_only=off -c client_min_messages=error'
script=/tmp/scrub.sql

# The details of an error would quote rows
sql() { psql --no-psqlrc --quiet --no-align --tuples-only --set=ON_ERROR_STOP=1 --set=VERBOSITY=terse "$@"; }

dump_database() {
  local options=(--no-subscriptions --no-tablespaces)
  printf '%s\n' '\connect postgres'
  if [ "$1" != postgres ]; then
    sql --set=name="$1" <<< "select format('drop database if exists %I with (force);', :'name')"
    options+=(--create)
  fi
  PGDATABASE=$1 pg_dump "${options[@]}"
  echo 'analyze;'
}

case "${*:1:2}" in
  scrub)
    cat > $script
    # A transaction that the file leaves open would be rolled back without an error
    PGDATABASE=$(< /credentials/database) sql --file=$script --command=commit > /dev/null ;;
  'dump 1') pg_dumpall --roles-only --no-role-passwords ;;
  'load 1') sql --set=ON_ERROR_STOP=0 > /dev/null ;;  # Some of the roles exist
  'dump 2') for database in "${@:3}"; do dump_database "${database:-$(< /credentials/database)}"; done ;;
  'load 2') sql > /dev/null ;;
  secure)
    sql --set=app="$(< /credentials/username)" << 'END'
\set password `cat /credentials/password`
select format('alter role %I password %L', rolname, :'password') from pg_authid
  where rolname not in ('postgres', 'replicator', 'rewinder', :'app') and (rolcanlogin or rolpassword is not null)
    and not starts_with(coalesce(shobj_description(oid, 'pg_authid'), ''), 'login from stead new: ') \gexec
vacuum full pg_authid;
END
    ;;
  *) echo "unknown step: $*" >&2 && exit 1 ;;
esac
