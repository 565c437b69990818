#!/bin/bash
# Replicas discard their data to copy the primary. So a server with an empty volume starts only when another one is
# the primary, or when no server has data
set -eu
. /scripts/common.sh
trap 'exit 1' TERM
[ -e /data/appendonlydir ] || touch /data/empty  # Until ready.sh removes it
[ -e /data/empty ] || exit 0
listener 6380 > /run/redis/guard.conf
redis-server /run/redis/guard.conf --save '' --dir /run/redis > /dev/null &  # Signals an empty volume
while :; do
  copies=() unknown='' candidate='' running=0
  for pod in $(other_pods); do
    if remote "$pod" -p 6380 ping > /dev/null; then continue; fi
    if ! info=$(remote "$pod" info) || ! grep -q ^loading:0 <<< "$info"; then unknown+=" $pod"; continue; fi
    running=$((running + 1))
    if grep -q ^role:master <<< "$info"; then echo "$pod" > /run/redis/primary; exit; fi
    if grep -q '^slave_priority:[1-9]' <<< "$info"; then candidate=$pod; fi
    if grep -q '^db[0-9]' <<< "$info"; then
      offset=$(sed -n 's/^master_repl_offset:\([0-9]*\).*/\1/p' <<< "$info")
      title=$(remote "$pod" config get proc-title-template) || unknown+=" $pod"
      copies+=("$offset ${title##*=} $pod")
    fi
  done
  if [ -n "$unknown" ]; then
    echo "waiting: this volume is empty, and these servers may have data but do not respond:$unknown"
  elif [ -n "$candidate" ]; then
    echo "waiting: this volume is empty, and $candidate has not taken over yet"
    # With most volumes empty, too few Sentinels run for an election
    if [ $((2 * running)) -le "$SERVERS" ]; then remote "$candidate" -p 26379 sentinel failover "$NAME" || true; fi
  elif [ ${#copies[@]} = 0 ]; then
    exit 0
  else  # All were down, so none can be elected yet: allow it for the one with the newest data
    pod=$(printf '%s\n' "${copies[@]}" | sort -k 1,1n -k 2,2n | tail -n 1 | cut -d ' ' -f 3)
    remote "$pod" config set replica-priority 100 > /dev/null || echo "$pod does not respond"
  fi
  sleep 1
done
