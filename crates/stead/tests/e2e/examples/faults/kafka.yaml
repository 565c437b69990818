set: kafka
client: apache/kafka:4.3.1
inMember: true
functions: |
  export KAFKA_JVM_PERFORMANCE_OPTS='-XX:+UseSerialGC -XX:TieredStopAtLevel=1'
  kafka() { tool=$1; shift; timeout 60 "/opt/kafka/bin/kafka-$tool.sh" --bootstrap-server kafka:9092 "$@"; }
setup: kafka topics --topic log --create --if-not-exists --partitions 1 --replication-factor 3
# Starting Java is slow, so one producer sends PREFIX.0, PREFIX.1 and so on. It is replaced when it stalls.
write: |
  if [ ! -p /tmp/out ]; then
    mkfifo /tmp/out
    /opt/kafka/bin/kafka-verifiable-producer.sh --bootstrap-server kafka:9092 --topic log --acks -1 --throughput 2 \
      --value-prefix "$(date +%s)" | awk -F '"value":"|","offset"' '/send_success/ { print $2; fflush() }' > /tmp/out &
    exec 3< /tmp/out
  fi
  read -r -t 30 value <&3 && n=${value%.*}${value#*.} && return
  killall -9 java
  rm /tmp/out
  return 1
# A consumer would read the leader's copy.
read: |
  cat /var/lib/kafka/data/log/log-0/*.log | tr -c 0-9. '\n' | sed -nE 's/^([0-9]{10})\.([0-9]+)$/w\1\2/p'
isPrimary: |
  kafka topics --topic log --describe | grep "Leader: ${member##*-}"
ballast: for _ in $blobs; do blob; done | kafka console-producer --topic log
cases:
- {fault: first-start, member: "0", at: Launching}
- {fault: lose-volume-stopped}
- {fault: lose-volume}
- {fault: kill}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
# The election is needed only if the controller happens to record the lost broker as the last leader.
- fault: kill-all-lose-volume
  recover: |
    until stead wait --for=condition=Ready "pod/$member" --timeout=10s; do
      stead logs "$member" -c leaders --tail=1 | grep 'no leader' &&
        stead exec client -- /opt/kafka/bin/kafka-leader-election.sh --bootstrap-server kafka:9092 \
          --election-type unclean --all-topic-partitions || sleep 1
    done
- {fault: slow-copy, member: replica}
# A message that repeats shows that the wait is not transient.
- {fault: lose-two-volumes, stops: '(?s)(waiting: this volume is empty.*){15}'}
