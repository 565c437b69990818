# Headless Service for peer discovery, including unready brokers
apiVersion: v1
kind: Service
metadata:
  name: kafka
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: kafka
  ports:
  - name: broker
    port: 9092
  - name: controller
    port: 9093
---
# Limits evictions (kubectl drain) to one broker at a time
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kafka
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: kafka
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: kafka-scripts
data:
  partitions.sh: |
    # Usage: no_partition SERVER CONDITION MESSAGE. Fails with the message if a partition meets the awk condition.
    no_partition() {
      export KAFKA_JVM_PERFORMANCE_OPTS='-XX:+UseSerialGC -XX:TieredStopAtLevel=1'
      if ! topics=$(timeout 40 /opt/kafka/bin/kafka-topics.sh --bootstrap-server "$1:9092" --describe 2>&1); then
        echo "waiting: $1 does not list its partitions"
        return 1
      fi
      echo "$topics" | awk -v id="$KAFKA_NODE_ID" -v message="$3" '
        function member(list) { return index("," list ",", "," id ",") }
        $3 == "Partition:" { leader = $6; replicas = $8; isr = $10; if (('"$2"') && !count++) first = $2 "-" $4 }
        END { if (count) { printf message "\n", first (count > 1 ? " and " (count - 1) " more" : ""); exit 1 } }'
    }
  # After all brokers have crashed, Kafka gives each partition to its last leader, even if that one is now empty
  leaders.sh: |
    if [ -e /volume/log ] || [ ! -e /volume/rejoin ]; then exit 0; fi
    trap 'exit 1' TERM
    . /scripts/partitions.sh
    # While the controller counts this broker as in sync, it can still become the last leader
    until no_partition kafka '(leader == "none" || member(isr)) && replicas != id' \
      'waiting: this volume is empty, and no leader has taken over partition %s; if this lasts, elect one (README.md)'
    do sleep 5; done
  ready.sh: |
    . /scripts/partitions.sh
    nc -w 5 127.0.0.1 9092 -e true 2> /dev/null || { echo "the broker is starting, or waiting for a quorum"; exit 1; }
    # Starting Java is expensive, so a success is valid for a minute
    [ -z "$(find /tmp/in-sync -mmin -1 2> /dev/null)" ] || exit 0
    no_partition localhost 'member(replicas) && !member(isr)' 'this broker is not in sync for partition %s' &&
      touch /tmp/in-sync
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kafka
  annotations:
    stead.dev/replication: writes=two,failover=majority  # With acks=all and the default replication factor
    stead.dev/members: "3"  # The voters are fixed; README.md shows how to add brokers
spec:
  serviceName: kafka
  replicas: 3
  podManagementPolicy: Parallel  # No pod is ready until a majority is running
  minReadySeconds: 30  # Java clients cache the old address of a restarted broker for this long
  selector:
    matchLabels:
      app: kafka
  template:
    metadata:
      labels:
        app: kafka
    spec:
      securityContext:
        fsGroup: 1000  # The image's user
      initContainers:
      # A member with an empty volume must not vote: it could help to elect a leader that lacks acknowledged writes.
      # It starts once the others have a quorum without it, or when all volumes are empty.
      - name: join
        image: busybox:1.37.0-musl
        command:
        - sh
        - -ec
        - |
          if [ -e /volume/log ]; then exit; fi
          trap 'exit 1' TERM
          others() {
            for pod in kafka-0 kafka-1 kafka-2; do
              [ "$pod" = "$(hostname)" ] || "$1" "$pod.kafka" > /dev/null 2>&1 || return 1
            done
          }
          healthy() { nc -w 5 "$1" 9092 -e true; }
          empty() { timeout 5 wget -q -O - "http://$1:8099/state"; }
          decided() { [ "$(empty "$1")" != waiting ]; }
          mkdir -p /tmp/join; echo waiting > /tmp/join/state; httpd -p 8099 -h /tmp/join
          until others empty; do
            if others healthy; then touch /volume/rejoin; exit; fi
            echo "waiting: this volume is empty, and the other members are neither all healthy nor all empty"
            sleep 1
          done
          echo "all volumes are empty: starting a new cluster"
          rm -f /volume/rejoin
          echo decided > /tmp/join/state
          until others decided; do sleep 0.5; done
        volumeMounts:
        - name: data
          mountPath: /volume
      - name: leaders
        image: apache/kafka:4.3.1
        command: [sh, /scripts/leaders.sh]
        env:
        - &id  # The broker's id is the pod's ordinal
          name: KAFKA_NODE_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        volumeMounts:
        - name: data
          mountPath: /volume
        - name: scripts
          mountPath: /scripts
      containers:
      - name: kafka
        image: apache/kafka:4.3.1
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - *id
        - name: CLUSTER_ID
          value: 4L6g3nShT-eMCtK--X86sw
        - name: KAFKA_PROCESS_ROLES
          value: broker,controller
        - name: KAFKA_CONTROLLER_QUORUM_VOTERS
          value: 0@kafka-0.kafka:9093,1@kafka-1.kafka:9093,2@kafka-2.kafka:9093
        - name: KAFKA_LISTENERS
          value: BROKER://:9092,CONTROLLER://:9093
        - name: KAFKA_ADVERTISED_LISTENERS
          value: BROKER://$(POD_NAME).kafka.$(POD_NAMESPACE).svc.cluster.local:9092
        - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
          value: BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT
        - name: KAFKA_INTER_BROKER_LISTENER_NAME
          value: BROKER
        - name: KAFKA_CONTROLLER_LISTENER_NAMES
          value: CONTROLLER
        - name: KAFKA_DEFAULT_REPLICATION_FACTOR
          value: "3"
        - name: KAFKA_MIN_INSYNC_REPLICAS
          value: "2"
        - name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR
          value: "3"
        # By default Kafka does not sync, so a power cut of all brokers would lose acknowledged messages
        - name: KAFKA_LOG_FLUSH_INTERVAL_MESSAGES
          value: "1"
        - name: KAFKA_LOG_DIRS
          value: /var/lib/kafka/data/log
        - name: KAFKA_HEAP_OPTS
          value: -Xmx256m
        # A recreated pod has a new IP address, so keep Java's DNS cache short
        - name: KAFKA_OPTS
          value: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1
        ports:
        - name: broker
          containerPort: 9092
        - name: controller
          containerPort: 9093
        readinessProbe:
          exec:
            command: [sh, /scripts/ready.sh]
          periodSeconds: 5
          timeoutSeconds: 50
        volumeMounts:
        - name: data
          mountPath: /var/lib/kafka/data
        - name: scripts
          mountPath: /scripts
      volumes:
      - name: scripts
        configMap:
          name: kafka-scripts
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 1Gi
