#!/bin/bash
# Reads the mounted Secret of MySQL or MariaDB. Other scripts source this file.
declare -A secret
declare -a users  # The further users that have not been removed

is_mariadb() { hash mariadb 2> /dev/null; }

read_secret() {
  local file key value
  secret=() users=()
  for file in /credentials/{username,database,password,{previous,admin,replication}-password,revoked-username} \
    /credentials/..data/user.*.{access,password}; do  # The links to new keys appear later
    key=${file##*/} value=''
    [ ! -e "$file" ] || IFS='' read -rd '' value < "$file" || true
    secret[$key]=$value
    [[ ! $value || ! $key =~ ^user\.([-_a-z0-9]+)\.password$ ]] || users+=("${BASH_REMATCH[1]}")
  done
}

# Usage: has_changed VOLUME. Succeeds at the first call, and once after each update of a mounted Secret.
declare -A versions
has_changed() {
  [ ! "$1/..data" -ef "$1/${versions[$1]:-none}" ] && versions[$1]=$(readlink "$1/..data")
}

# Usage: literal KEY. Prints the value as an SQL string.
literal() {
  local text=${secret[$1]//\\/\\\\}
  echo "'${text//\'/\'\'}'"
}

# A restore sets this key if its data has the user that `username` has replaced since
has_revoked_user() {
  [[ ${secret[revoked-username]} && ${secret[revoked-username]} != "${secret[username]}" &&
    ! ${secret[revoked-username]} =~ ^(root|mysql|replication)$ ]]
}

# The readiness probe of a starting server prints this status, so it appears in the pod's events
report() { grep -qsxF -- "$1" /tmp/status || echo "$1" | tee /tmp/status; }

check_secret() {
  local LC_ALL=C problem internal_user=replication
  ! is_mariadb || internal_user=mysql
  if [[ -z ${secret[password]} || -z ${secret[admin-password]} ]]; then
    problem='password and admin-password must not be empty'
  elif [[ ! ${secret[username]}/${secret[database]} =~ ^[[:alnum:]_-]{1,32}/[[:alnum:]_-]{1,64}$ ]]; then
    problem='username and database must have at most 32 and 64 letters, digits, dashes and underscores'
  elif [[ ${secret[username]} =~ ^(root|$internal_user)$ ]]; then
    problem="the username ${secret[username]} is reserved"
  elif ! is_mariadb && [[ ! ${secret[replication-password]} =~ ^.{1,32}$ ]]; then
    problem='replication-password must have 1 to 32 bytes'
  else
    return 0
  fi
  report "cannot apply the Secret ${HOSTNAME%-*}-credentials: $problem"
  return 1
}

read_secret
