#!/bin/bash
# Runs a broker or controller in the foreground.
[[ $# -gt 0 ]] || { echo "usage: $0 server.properties [--override NAME=VALUE]..." >&2; exit 1; }

export LOG_DIR=${LOG_DIR:-/opt/kafka/logs}
export KAFKA_HEAP_OPTS=${KAFKA_HEAP_OPTS:--Xms1G -Xmx1G}
export KAFKA_LOG4J_OPTS=${KAFKA_LOG4J_OPTS:--Dlog4j2.configurationFile=/opt/kafka/config/log4j2.yaml}
mkdir -p "$LOG_DIR"
# As in the official image, this log stops Java from starting if the directory is read-only.
if [[ ${EXTRA_ARGS--loggc} == *-loggc* ]]; then
    export KAFKA_GC_LOG_OPTS=${KAFKA_GC_LOG_OPTS:--Xlog:gc:file=$LOG_DIR/kafkaServer-gc.log}
fi
exec /opt/kafka/bin/kafka-run-class.sh kafka.Kafka "$@"
