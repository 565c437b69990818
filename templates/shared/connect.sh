#!/bin/bash
# Usage: connect.sh app|admin|user:NAME HOST [CLIENT_ARGUMENTS]
declare -A secret
source /scripts/credentials.sh
database=${secret[database]}
case $1 in
  admin) user=root key=admin-password ;;
  user:*) user=${1#*:} key=user.${1#*:}.password database=${secret[user.${1#*:}.access]#* } ;;
  *) user=${secret[username]} key=password ;;
esac
client=(mysql --ssl-mode=VERIFY_IDENTITY)
! is_mariadb || client=(mariadb --ssl-verify-server-cert)
MYSQL_PWD=${secret[$key]} MYSQL_HISTFILE=/dev/null exec "${client[@]}" --ssl-ca=/tls/ca.crt --host="$2" --user="$user" \
  --database="$database" --default-character-set=utf8mb4 "${@:3}"
