#!/bin/bash
# Starts the server. The arguments are its options.
set -euo pipefail
trap 'exit 143' TERM
source /scripts/lib.sh
cd /var/lib/mysql
server=(mysqld "$@" --server-id=$((100 + ${HOSTNAME##*-})))

# The directory `data` appears only when it is complete, so an interrupted first start is repeated
if [ ! -d data ]; then
  rm -rf new copy
  bash /scripts/initialise.sh "${server[@]}" &
  wait $!  # Unlike a foreground command, this lets the trap run
fi
rm -rf new
sync .

report 'the server is starting'
is_primary || server+=(--super-read-only --event-scheduler=OFF)
bash /scripts/watch.sh &
exec "${server[@]}" --datadir="$PWD/data" --skip-replica-start --offline-mode
