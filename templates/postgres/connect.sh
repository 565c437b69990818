#!/bin/sh
# Usage: connect.sh app|admin HOST [PSQL_ARGUMENTS]
set -eu
if [ "$1" = admin ]; then
  PGUSER=postgres PGPASSWORD=$(cat /credentials/admin-password)
else
  PGUSER=$(cat /credentials/username) PGPASSWORD=$(cat /credentials/password)
fi
PGDATABASE=$(cat /credentials/database)
export PGUSER PGPASSWORD PGDATABASE PGHOST="$2" PGSSLMODE=verify-full PGSSLROOTCERT=/tls/ca.crt PGCONNECT_TIMEOUT=10
shift 2
exec psql "$@"
