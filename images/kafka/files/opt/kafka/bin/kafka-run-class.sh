#!/bin/bash
# Runs a class of Kafka's jars, with the options in the same variables as the official script.
[[ $# -gt 0 ]] || { echo "usage: $0 CLASS [ARGUMENT...]" >&2; exit 1; }

# The class archive requires the order of the glob. Java's own wildcard would use that of the directory.
jars=(/opt/kafka/libs/*.jar)
class_path=$(IFS=:; echo "${jars[*]}")${CLASSPATH:+:$CLASSPATH}
if [[ $JMX_PORT ]]; then
    jmx=-Dcom.sun.management.jmxremote
    KAFKA_JMX_OPTS="${KAFKA_JMX_OPTS:-$jmx.authenticate=false $jmx.ssl=false} $jmx.port=$JMX_PORT $jmx.rmi.port=$JMX_PORT"
fi

set -f
# shellcheck disable=SC2086 # Each variable is a list of options.
exec java -XX:SharedArchiveFile=/opt/kafka/kafka.jsa ${KAFKA_HEAP_OPTS:--Xmx256M} \
    ${KAFKA_JVM_PERFORMANCE_OPTS:--XX:+UseSerialGC -XX:TieredStopAtLevel=1} $KAFKA_GC_LOG_OPTS $KAFKA_JMX_OPTS \
    "-Dkafka.logs.dir=${LOG_DIR:-/opt/kafka/logs}" \
    ${KAFKA_LOG4J_OPTS:--Dlog4j2.configurationFile=/opt/kafka/config/tools-log4j2.yaml} \
    -cp "$class_path" $KAFKA_OPTS "$@"
