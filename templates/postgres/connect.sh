#!/bin/sh
# Usage: connect.sh app|admin|user:NAME HOST [PSQL_ARGUMENTS]
set -eu
PGDATABASE=$(cat /credentials/database)
case $1 in
  admin) PGUSER=postgres PGPASSWORD=$(cat /credentials/admin-password) ;;
  user:*)
    PGUSER=${1#*:}
    PGPASSWORD=$(cat "/credentials/user.$PGUSER.password")
    PGDATABASE=$(cut -d ' ' -f 2- "/credentials/user.$PGUSER.access") ;;
  *) PGUSER=$(cat /credentials/username) PGPASSWORD=$(cat /credentials/password) ;;
esac
export PGUSER PGPASSWORD PGDATABASE PGHOST="$2" PGSSLMODE=verify-full PGSSLROOTCERT=/tls/ca.crt PGCONNECT_TIMEOUT=10
shift 2
exec psql "$@"
