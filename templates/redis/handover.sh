#!/bin/bash
# Before a planned stop, a primary hands over to a replica that has all its writes
set -u
. /scripts/common.sh
touch /run/redis/stopping
server config set replica-priority 0 || exit 0
if [[ $(server role) != master* ]]; then
  # If a scale-down removes the primary, no other server must stop during the handover
  while primary=$(elected) && [[ $SECONDS -lt 30 && ${primary##*-} -ge $(< /scripts/replicas) ]]; do sleep 0.5; done
  [ "${HOSTNAME##*-}" -lt "$(< /scripts/replicas)" ] || sleep 3  # The primary lowers its rule meanwhile
  exit 0
fi
sleep 1  # Replicas that stop at the same time become ineligible
has_eligible_replica || exit 0
server config set min-replicas-to-write 99  # Rejects writes. CLIENT PAUSE would also block the Sentinels
# WAIT covers everything up to this connection's last replicated command
replicas=$(server info replication | grep -c state=online)
current=$(printf 'publish __handover__ now\nwait %s 5000\n' "$replicas" | server | tail -n 1)
if [ "$current" = 0 ]; then  # A failover would lose writes, so the replicas must wait for this server's restart
  for pod in $(other_pods); do remote "$pod" config set replica-priority 0 & done
  wait
  exit 0
fi
while [[ $SECONDS -lt 30 && $(elected) == "$HOSTNAME" ]]; do  # The selected replica can stop before its promotion
  sentinel sentinel failover "$NAME" || sleep 0.2
  while [[ $SECONDS -lt 35 && $(sentinel sentinel master "$NAME") == *failover_in_progress* ]]; do sleep 0.2; done
  if [ "$(elected)" != "$HOSTNAME" ] || ! has_eligible_replica; then break; fi
done
