#!/bin/bash
# Reads the mounted Secret. Other scripts source this file.
declare -A secret

read_secret() {
  local key
  for key in username database password previous-password admin-password; do
    secret[$key]=''
    [ ! -e "/credentials/$key" ] || IFS='' read -rd '' "secret[$key]" < "/credentials/$key" || true
  done
}

# Usage: literal KEY. Prints the value as an SQL string.
literal() {
  local text=${secret[$1]//\\/\\\\}
  echo "'${text//\'/\'\'}'"
}

# The readiness probe of a starting server prints this status, so it appears in the pod's events
report() { grep -qsxF -- "$1" /tmp/status || echo "$1" | tee /tmp/status; }

check_secret() {
  local LC_ALL=C problem
  if [[ -z ${secret[password]} || -z ${secret[admin-password]} ]]; then
    problem='password and admin-password must not be empty'
  elif [[ ! ${secret[username]}/${secret[database]} =~ ^[[:alnum:]_-]{1,32}/[[:alnum:]_-]{1,64}$ ]]; then
    problem='username and database must have at most 32 and 64 letters, digits, dashes and underscores'
  elif [[ ${secret[username]} =~ ^(root|mysql)$ ]]; then
    problem="the username ${secret[username]} is reserved"
  else
    return 0
  fi
  report "cannot apply the Secret ${HOSTNAME%-*}-credentials: $problem"
  return 1
}

read_secret
