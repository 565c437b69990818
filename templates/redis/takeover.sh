#!/bin/bash
# After a full outage, the replicas wait for the primary, which may have more writes. If its pod has no address for 30
# seconds, as after `stead node off`, a majority continues without it
set -u
. /scripts/common.sh
. /scripts/survey.sh
mapfile -t pods < <(other_pods)
while sleep 3; do
  if [[ $(server info replication 2>&1) =~ role:master|slave_priority:[1-9] || -e /run/redis/stopping ]]; then exit; fi
  if ! missing=$(elected 2> /dev/null) || getent ahosts "$missing.${domain:?}" > /dev/null; then SECONDS=0; fi
  [ $SECONDS -ge 30 ] || continue
  primary='' candidate='' copies=()
  survey "$HOSTNAME" "${pods[@]}"
  if [ -z "$primary$candidate" ] && [ $((2 * ${#copies[@]})) -gt "${servers:?}" ]; then nominate; fi
done
