#!/bin/bash
# Queries the given servers. Sets `primary`, or else `candidate` (a replica that the Sentinels can elect), `copies` (the
# servers with data), `running` and `unknown`
# shellcheck disable=SC2034
survey() {
  local pod info title written
  primary='' candidate='' copies=() running=0 unknown=''
  for pod; do
    if remote "$pod" -p 6380 ping > /dev/null; then continue; fi  # Its volume is empty
    if ! info=$(remote "$pod" info) || [ "$(field loading "$info")" != 0 ] ||
      ! title=$(remote "$pod" config get proc-title-template); then
      unknown+=" $pod"
      continue
    fi
    running=$((running + 1)) written=${title##*=}
    if [[ $info == *role:master* ]]; then primary=$pod; return; fi
    if [[ $info == *slave_priority:[1-9]* ]]; then candidate=$pod; fi
    if [[ $written != 0 || $info == *:keys=* ]]; then copies+=("$(field master_repl_offset "$info") $written $pod"); fi
  done
}
# After a full outage, the Sentinels can elect no replica. This allows it for the one with the newest data
nominate() {
  local pod
  pod=$(printf '%s\n' "${copies[@]}" | sort -k 1,1n -k 2,2n | tail -n 1 | cut -d ' ' -f 3)
  echo "$pod has the newest data of the replicas, and can take over"
  remote "$pod" config set replica-priority 100 > /dev/null || echo "$pod does not respond"
}
# For a server without usable data: waits until another one is the primary. Fails if no other server has data
wait_for_primary() {
  local pods
  mapfile -t pods < <(other_pods)
  until survey "${pods[@]}"; [ -n "$primary" ]; do
    if [ -n "$unknown" ]; then
      echo "waiting: $1, and these servers may have data but do not respond:$unknown"
    elif [ -n "$candidate" ]; then
      echo "waiting: $1, and $candidate has not taken over yet"
      # With most volumes empty, too few Sentinels run for an election
      [ $((2 * running)) -gt "${servers:?}" ] || remote "$candidate" -p 26379 sentinel failover "$NAME" || true
    elif [ ${#copies[@]} = 0 ]; then
      return 1
    else
      nominate
    fi
    sleep 1
  done
}
