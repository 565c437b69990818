#!/bin/bash
# Queries and changes the cluster, with the brokers' certificate. Other scripts source this file.
# shellcheck disable=SC2034
id=${HOSTNAME##*-} volume=/var/lib/kafka/data run=/run/kafka

host_of() { echo "$NAME-$1.$NAME-pods.$NAMESPACE.svc"; }
is_open() { (: < "/dev/tcp/127.0.0.1/$1") 2> /dev/null; }

# Succeeds if the controllers of most voters listen
has_quorum() {
  running=0
  for ((n = 0; n < VOTERS; n++)); do
    ! timeout 2 bash -c ": < /dev/tcp/$(host_of "$n")/9090" 2> /dev/null || running=$((running + 1))
  done
  [ $((running * 2)) -gt "$VOTERS" ]
}

# The readiness probe of a starting broker prints this status, so it appears in `stead why`
report() { grep -qsxF -- "$1" $run/status || echo "$1" | tee $run/status; }

# Usage: tls HOST:PORT. Relays stdin and stdout until the server disconnects.
tls() {
  exec timeout 15 openssl s_client -quiet -connect "$1" -cert $run/tls.pem -CAfile $run/ca.crt -no-CApath -no-CAstore \
    -verify_return_error -verify_hostname "$NAME-pods" 2> /dev/null
}

# Prints a request of https://kafka.apache.org/protocol. All of them only read. Each has an API key and a version.
encode() {
  local api body frame bytes='' i
  case $1 in
    brokers | cluster) api=003c0002 body=000101 ;;  # DescribeCluster, with the fenced brokers
    partitions) api=0003000c body=000000 ;;  # Metadata of all topics
    moves) api=002e0000 body=0000271000 ;;  # ListPartitionReassignments
    voters) api=00370000 body=02135f5f636c75737465725f6d6574616461746102000000000000 ;;  # DescribeQuorum
    disk) api=00230005 body=00 ;;  # DescribeLogDirs
  esac
  frame=${api}00000000000000${body}00  # No correlation ID, client ID or tagged fields
  printf -v frame %08x%s $((${#frame} / 2)) "$frame"
  for ((i = 0; i < ${#frame}; i += 2)); do bytes+="\\x${frame:i:2}"; done
  printf %b "$bytes"
}

# Usage: ask HOST REQUEST... Prints the responses as decode.awk describes. Starting Java would cost 100 times as much.
ask() (
  exec 3< <(tls "$1:9091" < <(for request in "${@:2}"; do encode "$request"; done))
  client=$!
  trap 'kill $client 2> /dev/null' EXIT
  take() { dd bs="$1" count=1 iflag=fullblock <&3 2> /dev/null; }
  for request in "${@:2}"; do
    size=$(take 4 | od -An -tx1)
    [ ${#size} = 12 ] || exit
    take $((16#${size// /})) | od -An -v -tu1 | LC_ALL=C awk -v request="$request" -f /scripts/decode.awk || exit
  done
)

# Usage: run_tool TOOL [ARGUMENTS]
run_tool() {
  KAFKA_HEAP_OPTS=${KAFKA_HEAP_OPTS:--Xmx128m} KAFKA_JVM_PERFORMANCE_OPTS='-XX:+UseSerialGC -XX:TieredStopAtLevel=1' \
    "/opt/kafka/bin/kafka-$1.sh" "${@:2}"
}

# Usage: admin TOOL [ARGUMENTS]. Sets `output`. After a failure, that has only the line with the error.
admin() {
  output=$(run_tool "$@" --bootstrap-server "$(host_of "$id"):9091" --command-config $run/admin.properties 2>&1) &&
    return
  output="kafka-$1.sh failed: $(grep -m 1 -E 'Exception|Error' <<< "$output" || head -n 1 <<< "$output")"
  return 1
}
