#!/bin/bash
# Succeeds if this broker is in the cluster and in sync for its partitions, and reports whether those accept writes
# shellcheck disable=SC2154
. /scripts/common.sh
fail() { echo "$1"; exit 1; }
no_quorum() { echo 'stead.dev/writes: NoQuorum there is no active controller, which needs most of the voters'; }

if ! is_open 9091; then
  [ ! -e "$volume/joined" ] || has_quorum || no_quorum
  fail "$(cat "$run/status" 2> /dev/null || echo 'the container is starting')"
fi
[ -e "$volume/joined" ] || fail 'the broker is starting'
[ "$id" != 0 ] || [ -e "$volume/users" ] || fail "$(cat "$run/users" 2> /dev/null || echo 'creating the users')"

# A flawless result is valid for 10 seconds
accepted='stead.dev/writes: Accepted'
if read -r checked 2> /dev/null < "$run/checked" && ((checked <= EPOCHSECONDS && EPOCHSECONDS < checked + 10)); then
  echo "$accepted"
  exit 0
fi

# A former controller still lists the moves, but only the active one describes the voters
if ! state=$(ask 127.0.0.1 brokers voters moves partitions); then
  [ -n "$state" ] || fail 'the broker does not respond'
  no_quorum
  fail 'this broker reaches no active controller'
fi
# A copy that a move is still filling does not count. Nor does a topic whose own replication factor tolerates no failure
result=$(awk -v id="$id" -v copies="$VOTERS" -v accepted="$accepted" '
  function has(list) { return index("," list ",", "," id ",") }
  function size(list,  items) { return list == "-" ? 0 : split(list, items, ",") }
  $1 == "broker" && $2 == id && !$4 { is_active = 1 }
  $1 == "move" { adding[$2, $3] = $5; added[$2, $3] = size($5) }
  $1 == "partition" && $4 >= 0 && has($5) && !has($6) && !has(adding[$2, $3]) && !lagging { lagging = $2 "-" $3 }
  $1 == "partition" && size($5) - added[$2, $3] >= copies && ($4 < 0 || size($6) * 2 <= copies) { blocked = 1 }
  END {
    print blocked ? "stead.dev/writes: NoPrimary some partitions lack a leader or a second replica in sync" : accepted
    if (!is_active) print "the controller has fenced this broker"
    else if (lagging) print "this broker is not in sync for partition " lagging
    exit !is_active || lagging
  }' <<< "$state")
status=$?
echo "$result"
[ "$result" != "$accepted" ] || echo "$EPOCHSECONDS" > "$run/checked"
exit $status
