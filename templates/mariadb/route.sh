#!/bin/bash
# Usage: route.sh watch|hand-over
# Galera aborts transactions that change one row on different members, so the Service for writes selects one member.
# Two writers lose no data, and therefore need no fencing.
set -uo pipefail
declare -A secret
declare -a users
source /scripts/credentials.sh
source /scripts/service.sh
source /scripts/session.sh
name=${HOSTNAME%-*} writer=''

# Prints the members that are Ready and in the cluster. Galera notices a lost node long before Kubernetes does.
# The query fails on a member that lags or has no majority.
candidates() {
  local members slices
  members=$(timeout 10 mariadb -NBe 'SET wsrep_sync_wait = 1; SELECT node_name FROM mysql.wsrep_cluster_members') &&
    slices=$(api GET apis/discovery.k8s.io/v1 "endpointslices?labelSelector=kubernetes.io/service-name%3D$name-read") ||
    return
  sed -n "/\"ready\":true/s/.*\"name\":\"\($name-[0-9]\+\)\".*/\1/p" <<< "${slices//\"addresses\"/$'\n'}" |
    grep -xF "$members" || true
}

route() {
  local ready user previous=$writer
  load_writer || return
  [ "$(< /scripts/writers)" = one ] || { set_writer ''; return; }
  # Pooled connections would otherwise keep writing here
  if [[ $previous == "$HOSTNAME" && $writer && $writer != "$HOSTNAME" && ! -e /tmp/stopping ]]; then
    read_secret
    check_secret && mariadb -e "KILL CONNECTION USER $(literal username)"
    for user in "${users[@]}"; do
      [[ ${secret[user.$user.access]-} != write* ]] || mariadb -e "KILL CONNECTION USER '$user'"
    done
  fi
  ready=$(candidates) || return
  [[ $writer && $ready == *"$writer"* ]] && return
  [[ ! -e /tmp/stopping && (! $ready || $ready == *"$HOSTNAME"*) ]] && set_writer "$HOSTNAME"
}

# A rollout has already updated the highest ordinal
hand_over() {
  local ready next
  load_writer || return
  [ "$writer" = "$HOSTNAME" ] || return 0
  ready=$(candidates) || return
  next=$(grep -vxF "$HOSTNAME" <<< "$ready" | sort | tail -n 1)
  [ -z "$next" ] || set_writer "$next"
}

if [ "$1" = hand-over ]; then
  touch /tmp/stopping
  hand_over
  exec sleep 2  # Keeps serving until the Services have removed this pod
fi

# Galera rewrites this file whenever the membership changes
view='' checked=''
for ((tick = 0; ; tick++)); do
  [ ! -e /tmp/stopping ] || exit 0
  read -rd '' view 2> /dev/null < /var/lib/mysql/data/gvwstate.dat
  if [ "$checked" != "$view $((tick / 10))" ] && route 2> /tmp/route-error; then
    checked="$view $((tick / 10))"
  elif [ -s /tmp/route-error ]; then
    report "cannot choose the writer: $(tail -n 1 /tmp/route-error)"
  fi
  nap
done
