# Headless Service for peer discovery, including unready servers
apiVersion: v1
kind: Service
metadata:
  name: zookeeper
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: zookeeper
  ports:
  - name: client
    port: 2181
  - name: follower
    port: 2888
  - name: election
    port: 3888
---
# Client Service: routes to servers in the quorum
apiVersion: v1
kind: Service
metadata:
  name: zookeeper-client
spec:
  selector:
    app: zookeeper
  ports:
  - name: client
    port: 2181
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zookeeper
  annotations:
    stead.dev/replication: writes=majority,failover=majority
    stead.dev/members: "3"  # ZOO_SERVERS and the container `join` list them
spec:
  serviceName: zookeeper
  replicas: 3
  podManagementPolicy: Parallel  # No pod is ready until a majority is running
  selector:
    matchLabels:
      app: zookeeper
  template:
    metadata:
      labels:
        app: zookeeper
    spec:
      initContainers:
      # A member with an empty volume must not vote: it could help to elect a leader that lacks acknowledged writes.
      # It starts once the others have a quorum without it, or when all volumes are empty.
      - name: join
        image: busybox:1.37.0-musl
        command:
        - sh
        - -ec
        - |
          if [ -e /volume/data/version-2/currentEpoch ]; then exit; fi
          trap 'exit 1' TERM
          others() {
            for pod in zookeeper-0 zookeeper-1 zookeeper-2; do
              [ "$pod" = "$(hostname)" ] || "$1" "$pod.zookeeper" > /dev/null 2>&1 || return 1
            done
          }
          healthy() { { echo srvr; sleep 1; } | timeout 5 nc "$1" 2181 | grep ^Mode; }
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
      - name: zookeeper
        image: zookeeper:3.8
        # The id (myid) comes from the ordinal: zookeeper-0 is server 1
        command:
        - bash
        - -ec
        - |
          export ZOO_MY_ID=$((${HOSTNAME##*-} + 1))
          rm -f /data/myid  # The image would keep an empty file from an interrupted first start
          exec /docker-entrypoint.sh zkServer.sh start-foreground
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: ZOO_SERVERS  # Full names, because clients can read this list to find the servers
          value: >-
            server.1=zookeeper-0.zookeeper.$(POD_NAMESPACE).svc.cluster.local:2888:3888;2181
            server.2=zookeeper-1.zookeeper.$(POD_NAMESPACE).svc.cluster.local:2888:3888;2181
            server.3=zookeeper-2.zookeeper.$(POD_NAMESPACE).svc.cluster.local:2888:3888;2181
        - name: ZOO_ADMINSERVER_ENABLED
          value: "false"
        - name: ZK_SERVER_HEAP  # MiB
          value: "128"
        # A recreated pod has a new IP address, so keep Java's DNS cache short
        - name: SERVER_JVMFLAGS
          value: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1 -XX:+UseSerialGC -XX:TieredStopAtLevel=1
        ports:
        - name: client
          containerPort: 2181
        - name: follower
          containerPort: 2888
        - name: election
          containerPort: 3888
        # A server reports a mode only while it is in a quorum
        readinessProbe:
          exec:
            command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/2181 && echo srvr >&3 && grep -q ^Mode <&3"]
          periodSeconds: 2
        volumeMounts:
        - name: data
          mountPath: /data
          subPath: data
        - name: data
          mountPath: /datalog
          subPath: log
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 256Mi
