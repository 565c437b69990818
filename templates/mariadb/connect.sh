#!/bin/bash
# Usage: connect.sh app|admin HOST [CLIENT_ARGUMENTS]
declare -A secret
source /scripts/credentials.sh
user=${secret[username]} key=password
[ "$1" = app ] || user=root key=admin-password
MYSQL_PWD=${secret[$key]} MYSQL_HISTFILE=/dev/null exec mariadb --host="$2" --user="$user" \
  --database="${secret[database]}" --default-character-set=utf8mb4 \
  --ssl-verify-server-cert --ssl-ca=/tls/ca.crt "${@:3}"
