new: kafka my-events --memory 768Mi --size 1Gi --setting offsets.topic.num.partitions=3
set: my-events
client: apache/kafka:4.3.1
secrets: [my-events-app]
inMember: true
functions: |
  kafka() {
    tool=$1; shift
    cat > /tmp/login << END
  security.protocol=SASL_SSL
  ssl.truststore.type=PEM
  ssl.truststore.location=/secrets/my-events-app/ca.crt
  sasl.mechanism=SCRAM-SHA-512
  sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="app" \
  password="$(cat /secrets/my-events-app/password)";
  END
    "/opt/kafka/bin/kafka-$tool.sh" --bootstrap-server my-events:9092 --command-config /tmp/login "$@"
  }
setup: kafka topics --topic log --create --if-not-exists --partitions 24
# Starting Java is slow, so one producer sends PREFIX.0, PREFIX.1 and so on, to changing partitions. It is replaced when
# it stalls.
write: |
  if [ ! -p /tmp/out ]; then
    mkfifo /tmp/out
    kafka verifiable-producer --topic log --acks -1 --throughput 5 --repeating-keys 1000 --value-prefix "$(date +%s)" |
      awk -F '"value":"|","(offset|topic|partition)"' '/send_success/ { print $2; fflush() }' > /tmp/out &
    exec 3< /tmp/out
  fi
  read -r -t 30 value <&3 && n=${value%.*}${value#*.} && return
  killall -9 java
  rm /tmp/out
  return 1
# A consumer would read the leaders' copies.
read: |
  cat /var/lib/kafka/data/log/log-*/*.log | tr -c 0-9. '\n' | sed -nE 's/^[0-9.]*([0-9]{10})\.([0-9]+)$/w\1\2/p'
# The active controller. Every broker leads a third of the partitions.
isPrimary: |
  grep -E "\"leaderId\":${member##*-}," /var/lib/kafka/data/log/__cluster_metadata-0/quorum-state
ready: bash /scripts/connect.sh app my-events topics --list
ballast: for _ in $blobs; do blob; done | kafka console-producer --topic log
cases:
- {fault: first-start, member: "0", at: formatting the volume}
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
      stead exec "$member" -- cat /run/kafka/status | grep 'no leader' &&
        stead connect my-events --admin -- leader-election --election-type unclean --all-topic-partitions || sleep 1
    done
- {fault: slow-copy, member: replica}
- {fault: lose-majority, member: primary, reports: NoQuorum}
# A message that repeats shows that the wait is not transient.
- {fault: lose-two-volumes, stops: '(?s)the other voters are neither all new nor all running.*(still waiting.*){3}'}
