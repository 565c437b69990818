#!/bin/bash
# Usage: users.sh DIRECTORY. Applies one version of the Secret to Kafka's users. Fails if a retry may succeed
# shellcheck disable=SC2154
umask 077
. /scripts/common.sh
secret=$1
# An ACL of this unused ID marks the users that came from the Secret
marker=stead-application
permissions=(--operation All --topic '*' --group '*' --transactional-id '*' --transactional-id "$marker")

explain() { echo "cannot apply the Secret $NAME-credentials: $1" | tee "$run/users"; }
change() { admin "$@" || { explain "$output"; exit 1; }; }
# Usage: is_valid_password FILE. Java's configuration files would change other characters.
is_valid_password() {
  local LC_ALL=C password=''
  [ ! -e "$1" ] || IFS='' read -rd '' password < "$1"
  [[ $password =~ ^[\ -~]+$ ]]
}
# Usage: set_password USER FILE. An argument would show the password in the node's process list.
set_password() {
  { printf SCRAM-SHA-512=password=; sed 's/\\/\\\\/g' "$2"; } > "$run/password" || exit
  change configs --alter --entity-type users --entity-name "$1" --add-config-file "$run/password"
}

# The checksum is on the volume, so that it matches the users also after a restore
checksum=$(cd "$secret" && grep -s '' cluster-id username previous-username password admin-password | sha256sum)
! grep -qsxF "$checksum" "$volume/users" || exit 0
username=$(cat "$secret/username" 2> /dev/null)
previous=$(cat "$secret/previous-username" 2> /dev/null)
if ! is_valid_password "$secret/password" || ! is_valid_password "$secret/admin-password"; then
  explain 'password and admin-password must be printable ASCII, and not empty'
  exit 0
elif [[ ! $username =~ ^[A-Za-z0-9][A-Za-z0-9_.@-]*$ || $username = admin ]]; then
  explain 'the username must have letters, digits and _.@-, and must not be admin'
  exit 0
fi

[ ! -e "$volume/users" ] || { : > "$volume/users" && sync "$volume/users"; } || exit
change acls --list --transactional-id "$marker"
known=$(sed -n 's/.*principal=User:\([^,]*\),.*/\1/p' <<< "$output")
# An existing user keeps the permissions that the administrator has set
grep -qxF "$username" <<< "$known" || change acls --add --allow-principal "User:$username" "${permissions[@]}"
set_password "$username" "$secret/password"
set_password admin "$secret/admin-password"
# A former user gets a random password. After a deletion, Kafka 4.3 can lose all users at its next start: see how
# ScramDelta.apply drops a map that is briefly empty
for user in $known; do
  [[ $user != "$username" && $user != "$previous" ]] || continue
  openssl rand -hex 32 > "$run/random" || exit
  set_password "$user" "$run/random"
  change acls --remove --force --allow-principal "User:$user" "${permissions[@]}"
done
echo "$checksum" > "$volume/users" || exit
rm -f "$run/users" "$run/password" "$run/random"
echo 'applied the Secret to the users'
