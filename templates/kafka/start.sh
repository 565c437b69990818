#!/bin/bash
# Starts the broker, which is also a controller in the first pods
# shellcheck disable=SC2154,SC2317,SC2329
set -eu
. /scripts/common.sh
trap 'exit 1' TERM
rm -rf "${run:?}"/*

# Usage: exit_if_rejected LOG
exit_if_rejected() {
  problem=$(sed -nE 's/.*(ConfigException|IllegalArgumentException: requirement failed): (.*)/\2/p' "$1" | head -n 1)
  [ -n "$problem" ] || return 0
  echo "Kafka rejects a setting ($problem): correct it, or remove it with --setting KEY-" | tee /dev/termination-log
  exit 78
}

# The directory gets its name last, so that an interrupted first start is repeated
format() {
  rm -rf "$volume/new"
  { cat "$run/server.properties"; echo "log.dirs=$volume/new"; } > "$run/format.properties"
  cluster=$(< "$run/cluster-id")
  if ! run_tool storage format --config "$run/format.properties" --cluster-id="$cluster" > "$run/fatal" 2>&1; then
    cat "$run/fatal"
    exit_if_rejected "$run/fatal"
    exit 1
  fi
  sync "$volume"/new/* "$volume/new"
  mv "$volume/new" "$volume/log"
  sync "$volume"
}

# A broker serves until the controller lets it stop. If all pods stop together, the last one would wait for minutes
stop() {
  kill "$broker"
  misses=0
  while sleep 1 && is_open 9091; do
    if has_quorum; then misses=0; else misses=$((misses + 1)); fi
    [ "$misses" -ge 3 ] || continue
    echo 'most of the voters have stopped, so this broker stops without a handover'
    kill -KILL "$broker" || true
    break
  done
  wait "$broker" 2> /dev/null || true
  exit 0
}

bash /scripts/configure.sh & wait $!
# identity.sh marks a volume that was formatted for another cluster, and has no messages
if [ -e "$volume/misformatted" ]; then
  rm -rf "$volume/log"
  sync "$volume"
  rm "$volume/misformatted"
  sync "$volume"
fi
[ -e "$volume/log" ] || rm -f "$volume/joined" "$volume/users"
bash /scripts/agent.sh &
if [ ! -e "$volume/log" ]; then
  bash /scripts/join.sh & wait $!
  report 'formatting the volume'
  format
elif [ "$id" -ge "$VOTERS" ]; then
  # This copy is only a cache. If the broker was absent during a restore, it is ahead of the voters
  rm -rf "$volume/log/__cluster_metadata-0"
fi

report 'the broker is starting, recovering its logs, or waiting for a majority of the voters'
# A recreated pod has a new address, so Java's DNS cache must be short
KAFKA_OPTS="-Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1 -XX:+ExitOnOutOfMemoryError ${KAFKA_OPTS-}" \
  KAFKA_HEAP_OPTS=-Xmx${HEAP_MIB}m KAFKA_LOG4J_OPTS=-Dlog4j2.configurationFile=/scripts/log4j2.properties \
  LOG_DIR=$run EXTRA_ARGS='' /opt/kafka/bin/kafka-server-start.sh "$run/server.properties" &
broker=$! status=0
trap stop TERM
bash /scripts/identity.sh "$broker" &
wait $broker || status=$?
[ $status != 1 ] || exit_if_rejected "$run/fatal"
exit $status
