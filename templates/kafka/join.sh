#!/bin/bash
# Waits until a member with an empty volume can start without destroying the other copies, and writes the ID of
# its cluster. The ID in the Secret is only for a new cluster, because a regenerated manifest has another one
# shellcheck disable=SC2154
. /scripts/common.sh

# Succeeds if no voter has ever been in a cluster
is_new_cluster() {
  [ "$id" -lt "$VOTERS" ] || return
  for ((n = 0; n < VOTERS; n++)); do
    [ "$n" = "$id" ] || [[ $(tls "$(host_of $n):9089" <<< "GET /$NAME-$n HTTP/1.0") == *'never joined' ]] || return
  done
}

# Prints why this member must wait, given the state of the cluster.
# - An empty voter votes for any candidate, so every other voter must have all committed records.
# - Kafka gives a partition without a leader to its last one, even if that is now empty. A broker can become that last
#   leader while it counts as in sync.
obstacle() {
  awk -v id="$id" -v voters="$VOTERS" -v name="$NAME" '
    function has(list) { return index("," list ",", "," id ",") }
    $1 == "voter" && id < voters && $2 != id && !$3 { lagging = name "-" $2 }
    $1 == "partition" && has($5) && $5 != id && ($4 < 0 || has($6)) && !orphans++ { first = $2 "-" $3 }
    END {
      if (lagging) print "the voter " lagging " lacks committed records"
      else if (orphans) print "no leader has taken over partition " first "; if this lasts, elect one as " \
        "docs/databases/kafka.md describes"
    }'
}

until is_new_cluster; do
  problem='the other voters are neither all new nor all running; if two have lost their data, restore a backup'
  for ((n = 0; n < VOTERS; n++)); do
    if [ "$n" != "$id" ] && state=$(ask "$(host_of $n)" cluster voters partitions); then
      problem=$(obstacle <<< "$state")
      break
    fi
  done
  if [ -z "$problem" ]; then
    sed -n 's/^cluster //p' <<< "$state" > "$run/cluster-id"
    echo 'joining the existing cluster'
    exit 0
  fi
  report "waiting: this volume is empty, and $problem"
  ((++attempts % 10)) || echo "still waiting after $SECONDS seconds"
  sleep 1
done
head -c 22 /credentials/cluster-id > "$run/cluster-id"
echo 'all voters are new: starting a new cluster'
