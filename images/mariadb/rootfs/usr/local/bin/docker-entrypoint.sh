#!/bin/bash
# Initialises and starts MariaDB in the same steps as the official image. As there, the data directory is initialised
# in place and counts as complete as soon as it contains `mysql`, so an interrupted first start is not repeated.
#
# Password hashes, random passwords, replication settings, automatic upgrades and healthcheck.sh are not implemented.
set -eo pipefail
shopt -s nullglob

fail() {
    echo "[ERROR] [Entrypoint]: $*" >&2
    exit 1
}

sql() {
    MYSQL_PWD=$password mariadb --user=root --protocol=socket --host=localhost --socket="$socket" "$@"
}

quote() {
    local text=${1//\\/\\\\}
    printf "'%s'" "${text//\'/\'\'}"
}

# Sets each MARIADB_NAME from MARIADB_NAME_FILE, MYSQL_NAME or MYSQL_NAME_FILE.
read_settings() {
    local name variable file
    for name in ROOT_HOST ROOT_PASSWORD DATABASE USER PASSWORD INITDB_SKIP_TZINFO; do
        for variable in {MARIADB,MYSQL}_$name; do
            file=${variable}_FILE
            [ -n "${!file}" ] || continue
            [ -z "${!variable}" ] || fail "set either $variable or $file, not both"
            [ -r "${!file}" ] || fail "cannot read $file=${!file}"
            export "$variable=$(< "${!file}")"
            unset "$file"
        done
        variable=MARIADB_$name
        [ -n "${!variable}" ] || variable=MYSQL_$name
        export "MARIADB_$name=${!variable}"
    done
}

account_statements() {
    local host
    echo "SET sql_log_bin = 0;"
    echo "DROP USER IF EXISTS root@'127.0.0.1', root@'::1', root@'$HOSTNAME';"
    for host in localhost "${MARIADB_ROOT_HOST:-%}"; do
        echo "GRANT ALL ON *.* TO root@'$host' IDENTIFIED BY $(quote "$MARIADB_ROOT_PASSWORD") WITH GRANT OPTION;"
    done
    echo "SET sql_log_bin = 1;"
    [ -z "$MARIADB_DATABASE" ] || echo "CREATE DATABASE IF NOT EXISTS \`$MARIADB_DATABASE\`;"
    if [[ $MARIADB_USER && $MARIADB_PASSWORD ]]; then
        echo "CREATE USER '$MARIADB_USER' IDENTIFIED BY $(quote "$MARIADB_PASSWORD");"
        [ -z "$MARIADB_DATABASE" ] || echo "GRANT ALL ON \`${MARIADB_DATABASE//_/\\_}\`.* TO '$MARIADB_USER';"
    fi
}

initialise() {
    [[ $MARIADB_ROOT_PASSWORD || $MARIADB_ALLOW_EMPTY_ROOT_PASSWORD || $MYSQL_ALLOW_EMPTY_PASSWORD ]] ||
        fail "a new database needs MARIADB_ROOT_PASSWORD or MARIADB_ALLOW_EMPTY_ROOT_PASSWORD"
    mariadb-install-db "${@:2}" --datadir="$data" --rpm --auth-root-authentication-method=normal --skip-test-db \
        --skip-log-bin --default-time-zone=SYSTEM
    "$@" --skip-networking --skip-slave-start --wsrep-on=OFF --default-time-zone=SYSTEM &
    local server=$! password='' script
    until sql --execute='DO 1' 2> /dev/null; do
        kill -0 "$server" || fail "the temporary server did not start"
        sleep 0.2
    done
    if [ -z "$MARIADB_INITDB_SKIP_TZINFO" ]; then
        mariadb-tzinfo-to-sql --skip-write-binlog /usr/share/zoneinfo | sql mysql
    fi
    account_statements | sql
    password=$MARIADB_ROOT_PASSWORD
    for script in /docker-entrypoint-initdb.d/*; do
        echo "[Entrypoint]: processing $script"
        # shellcheck source=/dev/null
        case $script in
            *.sh) if [ -x "$script" ]; then "$script"; else . "$script"; fi ;;
            *.sql | *.sql.gz) gzip -dcf "$script" | sql --database="$MARIADB_DATABASE" ;;
            *.sql.xz | *.sql.zst) fail "this image cannot decompress $script: use gzip" ;;
        esac
    done
    kill "$server"
    wait "$server"
}

[[ $1 != -* ]] || set -- mariadbd "$@"
if [[ ! $1 =~ ^(mariadbd|mysqld)$ || " $* " =~ \ (-\?|-V|--help|--version|--print-defaults)\  ]]; then
    exec "$@"
fi

options=$("$@" --verbose --help) || fail "the configuration is invalid"
data=$(sed -n 's/^datadir  *//p' <<< "$options")
socket=$(sed -n 's/^socket  *//p' <<< "$options")
read_settings
mkdir -p "$data"
if [ "$EUID" = 0 ]; then
    find "$data" ! -user mysql -exec chown -h mysql: {} +
    exec gosu mysql "$0" "$@"
fi

[ -d "$data/mysql" ] || initialise "$@"
exec "$@"
