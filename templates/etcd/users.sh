#!/bin/sh
# Applies the Secret to etcd's users. It uses the JSON API, because etcdctl cannot read a password with spaces.
# All members do this, so every step can be repeated
set -eu
umask 077
token=''
applied=/var/lib/etcd/admin-password  # Changing root's password requires the previous one
json() { printf '"%s"' "$(sed 's/[\\"]/\\&/g; s/\t/\\t/g' "$1")"; }
post() {
  printf %s "$2" > /run/etcd/request
  timeout 20 wget -qO - ${token:+--header "Authorization: $token"} --post-file /run/etcd/request \
    "http://127.0.0.1:2378/v3/auth/$1"
}
account() { printf '{"name": %s, "password": %s}' "$1" "$(json "$2")"; }
login() { token='' post authenticate "$(account "$@")" 2> /dev/null | sed -n 's/.*"token": *"\([^"]*\)".*/\1/p' | grep .; }
has_role() { post user/get "{\"name\": $1}" 2> /dev/null | grep -q "\"$2\""; }
# The arguments are the name as JSON, the password's file and the role
set_user() {
  if ! post user/get "{\"name\": $1}" 2> /dev/null; then
    post user/add "$(account "$1" "$2")"
  elif ! login "$1" "$2"; then
    post user/changepw "$(account "$1" "$2")"
  fi
  has_role "$1" "$3" || post user/grant "{\"user\": $1, \"role\": \"$3\"}"
}

for key in password admin-password; do  # etcd would accept an empty one
  grep -qs . "/credentials/$key" || { echo "cannot apply the Secret: its key $key is empty" >&2; exit 1; }
done
cp /credentials/admin-password $applied.new
if post user/list '{}' 2> /dev/null; then  # Authentication is disabled
  set_user '"root"' $applied.new root
  post enable '{}'
fi
if ! token=$(login '"root"' $applied.new); then
  [ -e $applied ]
  token=$(login '"root"' $applied)
  post user/changepw "$(account '"root"' $applied.new)"
  token=$(login '"root"' $applied.new)
fi
sync $applied.new
mv $applied.new $applied

username=$(cat /credentials/username)
case $username in '' | root | *[!A-Za-z0-9_.@-]*)
  echo "the username in the Secret is ignored: use letters, digits and _.@-, and not root" >&2
  exit 0
esac
role=$(post role/get '{"role": "application"}' 2> /dev/null) || post role/add '{"name": "application"}'
echo "$role" | grep -q '"perm"' ||  # All keys, unless the administrator has set other permissions
  post role/grant '{"name": "application", "perm": {"permType": "READWRITE", "key": "AA==", "range_end": "AA=="}}'
set_user "\"$username\"" /credentials/password application
previous=$(cat /credentials/previous-username 2> /dev/null || true)
users=$(post user/list '{}')
for user in $(echo "${users#*\[}" | grep -o '"[A-Za-z0-9_.@-]*"'); do
  case $user in '"root"' | "\"$username\"" | "\"$previous\"") continue ;; esac
  roles=$(post user/get "{\"name\": $user}")
  case $roles in *'"application"'*) post user/delete "{\"name\": $user}" ;; esac
done
