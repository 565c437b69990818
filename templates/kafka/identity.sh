#!/bin/bash
# Compares the volume's cluster ID with that of the running cluster, until the broker with process ID $1 has joined.
# Kafka itself would keep trying to join.
# shellcheck disable=SC2154
. /scripts/common.sh
own=$(sed -n 's/^cluster\.id=//p' "$volume/log/meta.properties")

# Prints the ID that another voter serves, which it does only with a majority
running_id() {
  for ((n = 0; n < VOTERS; n++)); do
    if [ "$n" != "$id" ] && state=$(ask "$(host_of $n)" cluster); then
      echo "${state#cluster }"
      return
    fi
  done
  return 1
}

until running=$(running_id); do
  ! is_open 9091 || exit 0
  sleep 5
done
[[ $own && $own != "$running" ]] || exit 0
problem="this volume belongs to the cluster $own, but the other brokers are in $running"
if [ -e "$volume/joined" ]; then
  report "$problem: restore the right volume, or delete this pod and its PVC to discard its messages"
else
  report "$problem; it has no messages, so the broker restarts to format it again"
  touch "$volume/misformatted" && sync "$volume" && kill -KILL "$1"
fi
