#!/bin/bash
# Finds the primary of the data on the volumes. A view is an election's epoch and its winner, such as "3 db-1"

# Prints the view of a running Sentinel. The epoch is read first, as in sentinel.sh
running_view() {
  local epoch address
  epoch=$(remote "$1" -p 26379 sentinel master "$NAME" | sed -n '/^config-epoch$/{n;p}' | grep .) &&
    address=$(remote "$1" -p 26379 sentinel get-master-addr-by-name "$NAME") && echo "$epoch ${address%%.*}"
}
latest() { printf '%s\n' "$@" | sort -n | tail -n 1; }
# Sets `view` for a Sentinel whose view $1 is older than the Service's $2. If no other has seen that election either,
# the volumes were restored. The Service may then select a server that was down when they were copied
catch_up() {
  local pod reply copied unknown winner highest
  while :; do
    copied=("$1") unknown=''
    for pod in $(other_pods); do
      if reply=$(running_view "$pod"); then
        view=$(latest "$1" "$2" "$reply")
        return
      elif reply=$(remote "$pod" -p 6382 config get proc-title-template); then
        copied+=("${reply##*$'\n'}")
      elif ! remote "$pod" -p 6380 ping > /dev/null; then  # Its volume is not empty
        unknown+=" $pod"
      fi
    done
    [ -n "$unknown" ] || break
    echo "waiting: these servers may know a later primary but do not respond:$unknown;" \
      "if one cannot start, delete its PVC and its pod, which gives up the writes that only it has"
    sleep 0.5
  done
  winner=$(latest "${copied[@]}") highest=$(latest "$2" "${copied[@]}")
  view="$((${highest% *} + 1)) ${winner#* }"  # A new epoch makes the Service follow
}
# Prints the Sentinel's state. If a server with data has lost it, any election is later than its own
sentinel_state() {
  if grep -Iqs '^sentinel monitor ' /data/sentinel.conf; then
    cat /data/sentinel.conf
  elif [[ -e /data/appendonlydir && ! -e /data/empty ]]; then
    echo "sentinel monitor $NAME $(< /run/redis/primary).${domain:?} 6379 1"
    echo "sentinel config-epoch $NAME -1"
  else
    return 1
  fi
}
follow_election() {
  local state recorded epoch saved view
  state=$(sentinel_state) || return 0
  saved=$(sed -n 's/^sentinel monitor [^ ]* \([^.]*\).*/\1/p' <<< "$state")
  epoch=$(sed -n 's/^sentinel config-epoch [^ ]* //p' <<< "$state")
  recorded=$(< /run/redis/recorded) view="${epoch:=0} $saved"
  if [[ $view != "$recorded" && (${recorded% *} -lt 0 || ${recorded% *} -ge $epoch) ]]; then
    { listener 6382; acl_users -@all; } > /run/redis/election.conf
    redis-server /run/redis/election.conf --save '' --dir /run/redis --proc-title-template "$view" > /dev/null &
    catch_up "$view" "$recorded"
    sed -e "/^sentinel monitor /s/ $saved\./ ${view#* }./" -e "/^sentinel known-replica /s/ ${view#* }\./ $saved./" \
      -e '/^sentinel config-epoch /d' -e "/^sentinel monitor /a sentinel config-epoch $NAME ${view% *}" \
      <<< "$state" > /data/sentinel.new
    sync /data/sentinel.new
    mv /data/sentinel.new /data/sentinel.conf
    echo "${view#* } is the primary (election ${view% *})"
  fi
  echo "${view#* }" > /run/redis/primary
}
