#!/bin/bash
# Runs a broker and the common tools, and writes the classes that they load to an archive, which Java maps at start-up
# instead of reading the jars. It runs in the image's root, in namespaces of its own.
set -euo pipefail
unset CLASSPATH JAVA_HOME JAVA_TOOL_OPTIONS "${!KAFKA_@}"
hostname localhost
ip link set lo up
work=$(mktemp -d -p /tmp)
cd "$work"
export LOG_DIR=$work KAFKA_HEAP_OPTS=-Xmx256m KAFKA_OPTS="-XX:DumpLoadedClassList=$work/%p.classes"
cp /etc/kafka/docker/*.yaml /opt/kafka/config

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=localhost -keyout key.pem -out ca.pem
cat key.pem ca.pem > server.pem
login=org.apache.kafka.common.security.scram.ScramLoginModule
cat /etc/kafka/docker/server.properties - > /mnt/shared/config/server.properties <<END
log.dirs=$work/data
listeners=PLAINTEXT://:9092,CONTROLLER://:9093,SASL_SSL://:9094
advertised.listeners=PLAINTEXT://localhost:9092,SASL_SSL://localhost:9094
ssl.keystore.type=PEM
ssl.keystore.location=$work/server.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=$login required;
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
END
cat > client.properties <<END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=$login required username="user" password="password";
END

trap 'tail -n 20 broker.out >&2' ERR
/etc/kafka/docker/run > broker.out 2>&1 &
until grep -qs 'Kafka Server started' broker.out; do kill -0 $!; sleep 0.2; done
tool() { timeout 300 "/opt/kafka/bin/kafka-$1.sh" --bootstrap-server localhost:9092 "${@:2}"; }
tool configs --alter --entity-type users --entity-name user --add-config 'SCRAM-SHA-512=[password=password]'
tool topics --create --topic test
echo message | tool console-producer --topic test
tool console-consumer --topic test --from-beginning --max-messages 1 --group test
tool reassign-partitions --list
tool metadata-quorum describe --status
/opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9094 --command-config client.properties --describe
kill $!
wait

# The IDs of different lists collide.
sed 's/ id: [0-9]*$//' ./*.classes | awk '!/ id: / && !seen[$0]++' > all
jars=(/opt/kafka/libs/*.jar)
java -Xshare:dump -XX:SharedClassListFile=all -XX:SharedArchiveFile=/opt/kafka/kafka.jsa -cp "$(IFS=:; echo "${jars[*]}")"

cd /
rm -rf "$work" /tmp/hsperfdata_root /mnt/shared/config/server.properties
cp /etc/kafka/docker/*.{properties,yaml} /opt/kafka/config
