#!/bin/bash
# Starts PostgreSQL in the same steps as the official image, including its weaknesses: initdb writes directly to PGDATA
# and refuses a lost+found there, and an interrupted initialisation is not resumed once PG_VERSION exists.
set -Eeuo pipefail

# FOO or FOO_FILE, not both.
file_env() {
    local name=$1 file_name=$1_FILE default=${2:-}
    if [ -n "${!name:-}" ] && [ -n "${!file_name:-}" ]; then
        echo "Error: both $name and $file_name are set, but only one may be." >&2
        exit 1
    fi
    local value=$default
    if [ -n "${!name:-}" ]; then
        value=${!name}
    elif [ -n "${!file_name:-}" ]; then
        value=$(< "${!file_name}")
    fi
    export "$name=$value"
    unset "$file_name"
}

require_password() {
    if [ -n "$POSTGRES_PASSWORD" ] || [ "${POSTGRES_HOST_AUTH_METHOD:-}" = trust ]; then
        return
    fi
    cat >&2 <<'MESSAGE'
Error: Database is uninitialized and superuser password is not specified.
       Set POSTGRES_PASSWORD to a non-empty value: in a pod, env with a secretKeyRef to a key of a Secret.
       (POSTGRES_HOST_AUTH_METHOD=trust lets everyone in without a password. Not for anything that matters.)
MESSAGE
    exit 1
}

make_cluster() {
    local options=(--username="$POSTGRES_USER" ${POSTGRES_INITDB_WALDIR:+--waldir="$POSTGRES_INITDB_WALDIR"})
    # POSTGRES_INITDB_ARGS may contain shell quoting.
    eval 'options+=('"$POSTGRES_INITDB_ARGS"')'
    initdb "${options[@]}" --pwfile=<(printf '%s\n' "$POSTGRES_PASSWORD")
    local method=${POSTGRES_HOST_AUTH_METHOD:-}
    [ -n "$method" ] || method=$(postgres -C password_encryption "$@")
    printf '\nhost all all all %s\n' "$method" >> "$PGDATA/pg_hba.conf"
}

# Runs a temporary server with the container's arguments. It listens on the usual socket but not on TCP, so a plain
# `pg_isready` already succeeds.
fill_cluster() {
    pg_ctl --wait --options="${*@Q} -c listen_addresses='' -p ${PGPORT:-5432}" start
    export PGPASSWORD=${PGPASSWORD:-$POSTGRES_PASSWORD}
    local sql=(env -u PGHOST -u PGHOSTADDR psql --no-psqlrc --set=ON_ERROR_STOP=1 --username="$POSTGRES_USER")
    "${sql[@]}" --dbname=postgres --set=db="$POSTGRES_DB" <<'SQL'
SELECT format('CREATE DATABASE %I', :'db') WHERE :'db' NOT IN (SELECT datname FROM pg_database) \gexec
SQL
    sql+=(--dbname="$POSTGRES_DB")
    local script
    for script in /docker-entrypoint-initdb.d/*; do
        [ ! -e "$script" ] || echo "$0: running $script"
        # shellcheck source=/dev/null
        case $script in
            *.sh) if [ -x "$script" ]; then "$script"; else . "$script"; fi ;;
            *.sql) "${sql[@]}" --file="$script" ;;
            *.sql.gz) gunzip --stdout "$script" | "${sql[@]}" ;;
        esac
    done
    unset PGPASSWORD
    pg_ctl --wait --mode=fast stop
}

wants_help() {
    local argument
    for argument in "$@"; do
        case $argument in -'?' | --help | --describe-config | -V | --version) return 0 ;; esac
    done
    return 1
}

if [ "${1:0:1}" = - ]; then
    set -- postgres "$@"
fi
if [ "${1:-}" != postgres ] || wants_help "$@"; then
    exec "$@"
fi

file_env POSTGRES_PASSWORD
file_env POSTGRES_USER postgres
file_env POSTGRES_DB "$POSTGRES_USER"
file_env POSTGRES_INITDB_ARGS

directories=("$PGDATA" ${POSTGRES_INITDB_WALDIR:+"$POSTGRES_INITDB_WALDIR"})
mkdir -p "${directories[@]}"
# These fail when another user owns the directory. The server reports it if that matters.
chmod 00700 "${directories[@]}" || :
chmod 3775 /var/run/postgresql || :
if [ "$(id -u)" = 0 ]; then
    find "${directories[@]}" /var/run/postgresql ! -user postgres -exec chown postgres {} +
    exec gosu postgres "$0" "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
    require_password
    # Fail before initdb if the scripts are unreadable.
    ls /docker-entrypoint-initdb.d > /dev/null
    make_cluster "${@:2}"
    fill_cluster "${@:2}"
fi
exec "$@"
