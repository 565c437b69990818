#!/bin/bash
# Servers, Sentinels and these scripts log in as this user, with REDISCLI_AUTH. With plaintext, `default` is for the
# applications that send no user name
member=${PLAINTEXT:+member}
member=${member:-default}
domain=$NAME-pods.$NAMESPACE.svc
servers=$(< /scripts/replicas)  # Scaling changes this file, and restarts no pod
# Lookups block Redis and Sentinel, so those of a missing pod must not try the node's search domains
if [[ $(< /etc/resolv.conf) =~ \ svc\.([^[:space:]]+) ]]; then
  export LOCALDOMAIN=${BASH_REMATCH[1]}
fi
server() { redis-cli -e --user "$member" -s /run/redis/redis.sock "$@"; }
sentinel() { redis-cli -e --user "$member" -s /run/redis/sentinel.sock "$@"; }
remote() {
  timeout "${limit:-5}" redis-cli -e --user "$member" --tls --cacert /tls/ca.crt -h "$1.$domain" "${@:2}" 2> /dev/null
}
# Prints the field $1 of the INFO output $2
field() { [[ $2 =~ [[:space:]]$1:([^[:space:]]*) ]] && echo "${BASH_REMATCH[1]}"; }
other_pods() { seq -f "$NAME-%g" 0 $((servers - 1)) | grep -vx "$HOSTNAME"; }
elected() { sentinel sentinel get-master-addr-by-name "$NAME" | sed -n '1s/\..*//p' | grep .; }
has_eligible_replica() {
  local pod
  for pod in $(sentinel sentinel replicas "$NAME" | sed -n '/^ip$/{n;s/\..*//p}'); do
    if [[ $(remote "$pod" info replication) == *slave_priority:[1-9]* ]]; then return 0; fi
  done
  return 1
}
record_servers() { echo "$servers" > /data/servers.new && sync /data/servers.new && mv /data/servers{.new,}; }
# Changes when a mounted Secret is updated
secrets_version() { readlink /tls/..data /credentials/..data; }
is_current() { [[ /tls/..data -ef /tls/${1%$'\n'*} && /credentials/..data -ef /credentials/${1#*$'\n'} ]]; }
quoted_password() { echo "\"$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')\""; }
listener() {
  printf '%s\n' 'port 0' "tls-port $1" 'tls-cert-file /tls/tls.crt' 'tls-key-file /tls/tls.key' \
    'tls-ca-cert-file /tls/ca.crt' 'tls-auth-clients no' 'tls-replication yes'
  if [ "$member" = default ]; then
    echo "requirepass $(quoted_password)"
  else
    echo "user $member reset on #$(printf %s "$REDISCLI_AUTH" | sha256sum | cut -c 1-64) ~* &* +@all"
  fi
}
hashes() {
  local key
  for key; do
    if [ -s "/credentials/$key" ]; then printf '#%.64s ' "$(sha256sum < "/credentials/$key")"; fi
  done
}
# Prints the ACL rules of the administrator, and of the application with the permissions $1
acl_users() {
  local user
  user=$(< /credentials/username)
  echo "user admin reset on $(hashes admin-password)~* &* +@all"
  [ "$member" = default ] || echo "user default reset on $(hashes password previous-password)$1"
  if [[ $user =~ ^[[:alnum:]_.@-]+$ && $user != admin && $user != default && $user != "$member" ]]; then
    echo "user $user reset on $(hashes password previous-password)$1"
  else
    echo "the username in the Secret is ignored: use letters, digits and _.@-, and neither admin nor $member" >&2
  fi
}
