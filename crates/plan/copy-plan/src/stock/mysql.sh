# shellcheck shell=bash
server=$(command -v mariadbd || command -v mysqld)
client=$(command -v mariadb || command -v mysql)
begin "$("$server" "$@" --verbose --help 2> /dev/null | sed -n 's/^datadir  *//p' || true)" mysql
socket=$(mktemp -d)/socket
[ "$(id -u)" != 0 ] || { chown mysql "${socket%/*}" && set -- "$@" --user=mysql; }
"$server" "$@" --skip-grant-tables --skip-networking --socket="$socket" --pid-file="$socket.pid" &
process=$!
sql() { "$client" --no-defaults --socket="$socket" --user=root --batch --raw --skip-column-names; }
until sql <<< 'DO 1' 2> /dev/null; do kill -0 $process && sleep 0.2 || exit 1; done
password=$(value {MARIADB,MYSQL}_ROOT_PASSWORD {MARIADB,MYSQL}_PASSWORD)
password=${password:-$(head -c 18 /dev/urandom | base64)}
password=${password//\\/\\\\}
password=${password//\'/\'\'}
statements=$(sql << END
SET sql_mode = '';
SELECT CONCAT('ALTER USER ', QUOTE(user), '@', QUOTE(host), ' IDENTIFIED BY ', QUOTE('$password'), ';')
  FROM mysql.user WHERE authentication_string NOT IN ('', 'invalid') AND user NOT LIKE 'mysql.%';
END
)
sql <<< "SET sql_mode = '', sql_log_bin = OFF; FLUSH PRIVILEGES; $statements"
kill $process
wait $process
finish
