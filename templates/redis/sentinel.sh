#!/bin/bash
set -eu
. /scripts/common.sh
trap 'exit 1' TERM
# Keeps Sentinel's state, except for servers that a scale-down removed. A restored copy gets its own namespace
state() {
  if grep -Iqs '^sentinel monitor ' /data/sentinel.conf; then  # It exists, and is not damaged
    grep '^sentinel monitor ' /data/sentinel.conf
    grep -E "^sentinel (myid|[a-z]+-epoch|known-[a-z]+ $NAME $NAME-[0-$((servers - 1))]\.[^ ]*) " /data/sentinel.conf
  else
    echo "sentinel monitor $NAME $(< /run/redis/primary).${domain:?} 6379 1"
    echo "sentinel current-epoch $(< /run/redis/election)"
  fi | sed -E "s/\.[^ ]*\.svc /.$domain /; /^sentinel monitor /s/[0-9]+$/$((servers / 2 + 1))/"
}
discovery=$(printf '+sentinel|%s ' get-master-addr-by-name master masters replicas slaves sentinels)
loaded=$(secrets_version)
cat > /data/sentinel.new <<END
$(listener 26379)
$(acl_users "&* +@connection -@dangerous +@pubsub -publish +role $discovery")
unixsocket /run/redis/sentinel.sock
sentinel resolve-hostnames yes
sentinel announce-hostnames yes
sentinel announce-ip $HOSTNAME.$domain
$(state)
sentinel auth-user $NAME ${member:?}
sentinel auth-pass $NAME $(quoted_password)
${PLAINTEXT:+sentinel sentinel-user $member}
${PLAINTEXT:+sentinel sentinel-pass $(quoted_password)}
sentinel down-after-milliseconds $NAME ${DOWN_AFTER_SECONDS}000
sentinel failover-timeout $NAME 5000
sentinel parallel-syncs $NAME 9
END
sync /data/sentinel.new
mv /data/sentinel.new /data/sentinel.conf

# Reports the primary to the container `service`, at startup and after each election
report() {
  until sentinel ping 2>&1; do sleep 0.2; done
  sentinel sentinel debug info-period 1000  # The default can take ten seconds to find a new replica
  sentinel subscribe +switch-master +promoted-slave 2>&1 | while read -r line; do
    [[ $line == +* ]] || continue
    # Read the epoch first: the old primary paired with the new epoch would never be corrected
    election=$(sentinel sentinel master "$NAME" | sed -n '/^config-epoch$/{n;p}')
    if primary=$(elected) && [ -n "$election" ]; then echo "$primary $election" > /run/redis/elected; fi
  done
}
report > /dev/null &
redis-server /data/sentinel.conf --sentinel &
pid=$!
stop() { kill $pid; wait $pid; }
trap 'while server ping > /dev/null 2>&1; do sleep 0.3; done; stop; exit' TERM  # handover.sh needs the Sentinel
# Sentinel never forgets a voter, and can rediscover one that a scale-down is still stopping
knows_removed_servers() {
  local pod
  [[ ! -e /run/redis/stopping && $(< /data/sentinel.conf) =~ known-[a-z]+\ $NAME\ $NAME-[$servers-9]\. ]] || return
  for pod in $(seq -f "$NAME-%g" "$servers" 8); do  # One of them may be handing over
    if limit=2 remote "$pod" -p 26379 ping > /dev/null; then return 1; fi
  done
}
follow_scaling() {
  local wanted
  read -r wanted < /scripts/replicas && [ "$wanted" != "$servers" ] || return 0
  if sentinel sentinel set "$NAME" quorum $((wanted / 2 + 1)) &> /dev/null; then servers=$wanted; fi
}
while follow_scaling && is_current "$loaded" && ! knows_removed_servers; do
  [ -e /proc/$pid ] || exit 1
  sleep 2 & wait $!
done
# Sentinel cannot reload a certificate or its state. Its restart does not affect the server
while [[ $(sentinel sentinel master "$NAME") == *failover_in_progress* ]]; do sleep 1; done
stop
exec bash "$0"
