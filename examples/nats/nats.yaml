# Headless Service for peer discovery, including unready servers
apiVersion: v1
kind: Service
metadata:
  name: nats
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: nats
  ports:
  - name: client
    port: 4222
  - name: cluster
    port: 6222
  - name: monitor
    port: 8222
---
# Client Service: routes to ready servers
apiVersion: v1
kind: Service
metadata:
  name: nats-client
spec:
  selector:
    app: nats
  ports:
  - name: client
    port: 4222
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: nats-config
data:
  nats.conf: |
    server_name: $POD_NAME
    listen: 0.0.0.0:4222
    http: 0.0.0.0:8222
    jetstream {
      store_dir: /data
      max_file_store: 200M
    }
    cluster {
      name: nats
      listen: 0.0.0.0:6222
      routes: [
        nats://nats-0.nats:6222
        nats://nats-1.nats:6222
        nats://nats-2.nats:6222
      ]
    }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: nats
  annotations:
    stead.dev/replication: writes=two,failover=majority  # Only for streams with three replicas
    stead.dev/members: "3+"  # Servers can be added, but the first three are needed
spec:
  serviceName: nats
  replicas: 3
  podManagementPolicy: Parallel  # No pod is ready until a majority is running
  selector:
    matchLabels:
      app: nats
  template:
    metadata:
      labels:
        app: nats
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
          if [ -e /volume/jetstream ]; then exit; fi
          trap 'exit 1' TERM
          others() {
            for pod in nats-0 nats-1 nats-2; do
              [ "$pod" = "$(hostname)" ] || "$1" "$pod.nats" > /dev/null 2>&1 || return 1
            done
          }
          healthy() { timeout 5 wget -q -O - "http://$1:8222/healthz"; }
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
      - name: nats
        image: nats:2.14
        args: [--config, /etc/nats-config/nats.conf]
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        ports:
        - name: client
          containerPort: 4222
        - name: cluster
          containerPort: 6222
        - name: monitor
          containerPort: 8222
        readinessProbe:
          httpGet:
            path: /healthz
            port: monitor
          periodSeconds: 2
        volumeMounts:
        - name: config
          mountPath: /etc/nats-config
        - name: data
          mountPath: /data
      volumes:
      - name: config
        configMap:
          name: nats-config
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 256Mi
