#!/bin/bash
# Replicas discard their data to copy the primary. So a server with an empty volume starts only when another one is
# the primary, or when no server has data
set -eu
. /scripts/common.sh
. /scripts/survey.sh
. /scripts/election.sh
trap 'exit 1' TERM
follow_election
[ -e /data/appendonlydir ] || touch /data/empty  # Until ready.sh removes it
[ -e /data/empty ] || exit 0
{ listener 6380; acl_users -@all; } > /run/redis/guard.conf
redis-server /run/redis/guard.conf --save '' --dir /run/redis > /dev/null &  # Signals an empty volume
if wait_for_primary "this volume is empty"; then echo "${primary:?}" > /run/redis/primary; fi
