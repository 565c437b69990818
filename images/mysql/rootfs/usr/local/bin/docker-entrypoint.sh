#!/bin/bash
# Initialises and starts MySQL in the same steps as the official image, including its weaknesses:
#
# - The data directory is initialised in place, and counts as complete as soon as it contains `mysql`. An interrupted
#   or failed first start therefore leaves a server without a root password.
# - The temporary server uses the final configuration, so `super-read-only` makes the first start fail.
# - Passwords are not escaped, and SIGTERM is ignored until the final server runs.
set -eo pipefail
shopt -s nullglob

fail() {
    echo "[ERROR] [Entrypoint]: $*" >&2
    exit 1
}

# Prints the effective value of a server option.
option() {
    sed -n "s/^$1  *//p" <<< "$options"
}

# Runs a client program as root. The variable is not exported, so init scripts cannot depend on it.
as_root() {
    MYSQL_PWD=$password "$1" --user=root --protocol=socket --host=localhost --socket="$socket" "${@:2}"
}

# The documented way for sourced init scripts to run SQL.
docker_process_sql() {
    as_root mysql --comments ${MYSQL_DATABASE:+"--database=$MYSQL_DATABASE"} "$@"
}

read_secret_files() {
    local name file
    for name in MYSQL_{ROOT_HOST,ROOT_PASSWORD,DATABASE,USER,PASSWORD}; do
        file=${name}_FILE
        [ -n "${!file}" ] || continue
        [ -z "${!name}" ] || fail "set either $name or $file, not both"
        [ -r "${!file}" ] || fail "cannot read $file=${!file}"
        export "$name=$(< "${!file}")"
        unset "$file"
    done
}

# Only the root accounts are kept out of the binary log.
account_statements() {
    local host=${MYSQL_ROOT_HOST:-%}
    echo "SET autocommit = 1, sql_log_bin = 0;"
    echo "ALTER USER root@localhost IDENTIFIED BY '$MYSQL_ROOT_PASSWORD';"
    if [ "$host" != localhost ]; then
        echo "CREATE USER root@'$host' IDENTIFIED BY '$MYSQL_ROOT_PASSWORD';"
        echo "GRANT ALL ON *.* TO root@'$host' WITH GRANT OPTION;"
    fi
    echo "SET sql_log_bin = 1;"
    [ -z "$MYSQL_DATABASE" ] || echo "CREATE DATABASE IF NOT EXISTS \`$MYSQL_DATABASE\`;"
    if [[ $MYSQL_USER && $MYSQL_PASSWORD ]]; then
        echo "CREATE USER '$MYSQL_USER' IDENTIFIED BY '$MYSQL_PASSWORD';"
        [ -z "$MYSQL_DATABASE" ] || echo "GRANT ALL ON \`${MYSQL_DATABASE//_/\\_}\`.* TO '$MYSQL_USER';"
    fi
}

run_init_scripts() {
    local script
    for script in /docker-entrypoint-initdb.d/*; do
        echo "[Entrypoint]: processing $script"
        # shellcheck source=/dev/null
        case $script in
            *.sh) if [ -x "$script" ]; then "$script"; else . "$script"; fi ;;
            *.sql) docker_process_sql --batch < "$script" ;;
            *.sql.gz) gzip -dc "$script" | docker_process_sql --batch ;;
            *.sql.zst) zstd -dc "$script" | docker_process_sql --batch ;;
            *.sql.bz2 | *.sql.xz) fail "this image cannot decompress $script: use gzip or zstd" ;;
        esac
    done
}

initialise() {
    [[ $MYSQL_ROOT_PASSWORD || $MYSQL_ALLOW_EMPTY_PASSWORD || $MYSQL_RANDOM_ROOT_PASSWORD ]] ||
        fail "a new database needs MYSQL_ROOT_PASSWORD, MYSQL_RANDOM_ROOT_PASSWORD or MYSQL_ALLOW_EMPTY_PASSWORD"
    [ "$MYSQL_USER" != root ] || fail "MYSQL_USER must not be root: set MYSQL_ROOT_PASSWORD instead"
    [ -r /docker-entrypoint-initdb.d ] || fail "cannot read /docker-entrypoint-initdb.d"

    local password=
    "$@" --initialize-insecure --default-time-zone=SYSTEM
    "$@" --daemonize --skip-networking --default-time-zone=SYSTEM || fail "the temporary server did not start"
    if [ -z "$MYSQL_INITDB_SKIP_TZINFO" ]; then
        mysql_tzinfo_to_sql /usr/share/zoneinfo | as_root mysql mysql
    fi
    if [ -n "$MYSQL_RANDOM_ROOT_PASSWORD" ]; then
        MYSQL_ROOT_PASSWORD=$(openssl rand -hex 16)
        export MYSQL_ROOT_PASSWORD
        echo "[Entrypoint]: GENERATED ROOT PASSWORD: $MYSQL_ROOT_PASSWORD"
    fi
    account_statements | as_root mysql
    password=$MYSQL_ROOT_PASSWORD
    run_init_scripts
    [ -z "$MYSQL_ONETIME_PASSWORD" ] || as_root mysql --execute='ALTER USER root PASSWORD EXPIRE'
    as_root mysqladmin shutdown || fail "the temporary server did not stop"
}

[[ $1 != -* ]] || set -- mysqld "$@"
if [[ $1 != mysqld || " $* " =~ \ (-\?|-V|--help|--version|--print-defaults)\  ]]; then
    exec "$@"
fi

options=$("$@" --verbose --help --log-bin-index="/tmp/unused-$$") || fail "the configuration is invalid"
data=$(option datadir)
socket=$(option socket)
read_secret_files
mkdir -p "$data" "${socket%/*}"
if [ "$EUID" = 0 ]; then
    find "$data" "${socket%/*}/" ! -user mysql -exec chown -h mysql {} +
    exec gosu mysql "$0" "$@"
fi

[ -d "$data/mysql" ] || initialise "$@"
# The default socket path of the official build. The link ends up in the volume.
[ "$socket" = /var/lib/mysql/mysql.sock ] || ln -sfT "$socket" /var/lib/mysql/mysql.sock || true
exec "$@"
