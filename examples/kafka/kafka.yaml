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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kafka
spec:
  serviceName: kafka
  replicas: 3
  podManagementPolicy: Parallel  # No pod is ready until a majority is running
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
        image: busybox:latest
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
            if others healthy; then exit; fi
            echo "waiting: this volume is empty, and the other members are neither all healthy nor all empty"
            sleep 1
          done
          echo "all volumes are empty: starting a new cluster"
          echo decided > /tmp/join/state
          until others decided; do sleep 0.5; done
        volumeMounts:
        - name: data
          mountPath: /volume
      containers:
      - name: kafka
        image: apache/kafka:4.2.0
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        # The broker's id is the pod's ordinal
        - name: KAFKA_NODE_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        - name: CLUSTER_ID
          value: 4L6g3nShT-eMCtK--X86sw
        - name: KAFKA_PROCESS_ROLES
          value: broker,controller
        - name: KAFKA_CONTROLLER_QUORUM_VOTERS
          value: 0@kafka-0.kafka:9093,1@kafka-1.kafka:9093,2@kafka-2.kafka:9093
        - name: KAFKA_LISTENERS
          value: BROKER://:9092,CONTROLLER://:9093
        - name: KAFKA_ADVERTISED_LISTENERS
          value: BROKER://$(POD_NAME).kafka:9092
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
        - name: KAFKA_LOG_DIRS
          value: /var/lib/kafka/data/log
        - name: KAFKA_HEAP_OPTS
          value: -Xmx256m
        ports:
        - name: broker
          containerPort: 9092
        - name: controller
          containerPort: 9093
        readinessProbe:
          tcpSocket:
            port: broker
          periodSeconds: 2
        volumeMounts:
        - name: data
          mountPath: /var/lib/kafka/data
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 1Gi
