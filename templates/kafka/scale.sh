#!/bin/bash
# Usage: scale.sh MIB_PER_SECOND VOLUME_MIB check|before|after COUNT. Takes the next step towards having all partitions
# on the first COUNT brokers. Each step follows from the state of Kafka, so any of them can be interrupted
# shellcheck disable=SC2016,SC2154
. /scripts/common.sh
rate=$1 capacity=$(($2 * 1048576)) phase=$3 count=$4
# A controller accepts a limited number of changes in one request
max_moves=1000

again() { echo "$1"; exit 75; }
change() { admin "$@" || again "retrying: $output"; }
# Usage: query AWK_PROGRAM
query() { awk -v count="$count" "$1" <<< "$state"; }
# Usage: reassign PARTITIONS ARGUMENTS. Each line of PARTITIONS has a topic, an index and the replicas.
reassign() {
  awk 'BEGIN { printf "{\"version\": 1, \"partitions\": [" }
    { printf "%s{\"topic\": \"%s\", \"partition\": %s, \"replicas\": [%s]}", (NR > 1 ? ", " : ""), $1, $2, $3 }
    END { print "]}" }' <<< "$1" > "$run/moves.json"
  admin reassign-partitions --reassignment-json-file "$run/moves.json" "${@:2}" || again "retrying: $output"
}
start_moves() {
  reassign "$1" --execute --additional --disallow-replication-factor-change --throttle $((rate * 1048576))
  echo "$rate" > "$run/rate"
}

# Sets `state` to the lines of decode.awk. Those about disks end with the broker's ID. The partitions come last, because
# a broker learns of a finished move after the controller
survey() {
  state=$(ask 127.0.0.1 brokers voters moves) || again "waiting: $HOSTNAME or the active controller does not respond"
  for broker in $(query '$1 == "broker" && !$4 { print $2 }'); do
    lines=$(ask "$(host_of "$broker")" disk) || again "waiting: $NAME-$broker does not respond"
    state+=$'\n'${lines//$'\n'/ $broker$'\n'}" $broker"
  done
  state+=$'\n'$(ask 127.0.0.1 partitions) || again "waiting: $HOSTNAME does not respond"
}

require_running() {
  for broker; do
    grep -q "^broker $broker .* 0$" <<< "$state" ||
      again "waiting for $NAME-$broker: see stead why pod/$NAME-$broker -n $NAMESPACE"
  done
}

# Sets `moves`, or refuses the count
plan() {
  moves=$(awk -v count="$count" -v capacity="$capacity" -f /scripts/plan.awk <<< "$state") && return
  echo "$moves"
  exit 78
}

# Moves to a leaving broker, and moves while a staying one is cordoned, belong to another count
cancel_obsolete_moves() {
  moving=$(query '$1 == "move" { print $2, $3, $4 }')
  [ -n "$moving" ] || return 0
  query '$1 == "disk" && $4 && $5 < count { exit 1 }
    $1 == "move" { for (n = split($5, adding, ","); n; n--) if (adding[n] + 0 >= count) exit 1 }' && return
  reassign "$moving" --cancel --preserve-throttles
  again "cancelled the moves of $(wc -l <<< "$moving") partitions"
}

# A cordoned broker gets no new partitions. It tells the controller in its next heartbeat
set_cordons() {
  for broker in $(query '$1 == "disk" && $4 != ($5 >= count) { print $5 }'); do
    if [ "$broker" -ge "$count" ]; then
      change configs --alter --entity-type brokers --entity-name "$broker" --add-config 'cordoned.log.dirs=*'
      sleep 3
      again "cordoned broker $broker"
    fi
    change configs --alter --entity-type brokers --entity-name "$broker" --delete-config cordoned.log.dirs
    again "uncordoned broker $broker"
  done
}

wait_for_moves() {
  [ -n "$moving" ] || return 0
  if ! grep -qsx "$rate" "$run/rate"; then
    start_moves "$(query '$1 == "move" {
      replicas = "," $4 ","
      for (n = split($6, removing, ","); n; n--) sub("," removing[n] ",", ",", replicas)
      print $2, $3, substr(replicas, 2, length(replicas) - 2)
    }')"
  fi
  sleep 3
  again "$(query '$1 == "move" { adding[$2, $3] = $5; moves++ }
    $1 == "size" { size[$2, $3, $5] = $4; if ($4 > full[$2, $3]) full[$2, $3] = $4 }
    END {
      for (key in adding) for (n = split(adding[key], to, ","); n; n--) {
        if (to[n] != "-") left += full[key] - size[key, to[n]]
      }
      printf "moving %d partitions: %.0fMi left", moves, left / 1048576
    }')"
}

# A broker that has stopped but is still registered would block upgrades of the metadata
unregister() {
  for broker in $(query '$1 == "broker" && $2 >= count { print $2 }'); do
    grep -q "^broker $broker .* 1$" <<< "$state" || again "waiting for $NAME-$broker to stop"
    change cluster unregister --id "$broker"
    again "unregistered broker $broker"
  done
}

exec 9> "$run/scale.lock"
flock -n 9 || again 'waiting for the step of another command'
survey
if [ "$phase" = check ]; then
  # shellcheck disable=SC2046
  require_running $(seq 0 $((count - 1)))
  plan
  exit 0
fi
cancel_obsolete_moves
set_cordons
# shellcheck disable=SC2046
require_running $(seq 0 $((count - 1))) $(query '$1 == "partition" { gsub(",", "\n", $5); print $5 }' | sort -u)
wait_for_moves
plan
if [ -n "$moves" ]; then
  moves=$(head -n $max_moves <<< "$moves")
  start_moves "$moves"
  again "reassigning $(wc -l <<< "$moves") partitions, at up to ${rate}Mi per second and broker"
fi
[ "$phase" = before ] || unregister
# This removes the throttles, which would also slow down a broker that catches up
partitions=$(query '$1 == "partition" && !seen[$2]++ { print $2, $3, $5 }')
if [ -n "$partitions" ]; then
  reassign "$partitions" --verify
  [[ $output == *'Clearing broker-level throttles'* ]] || again 'waiting for the moves of another client'
fi
rm -f "$run/rate"
echo "the partitions are spread over $count brokers"
