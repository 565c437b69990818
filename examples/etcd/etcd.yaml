# Headless Service for peer discovery, including unready members
apiVersion: v1
kind: Service
metadata:
  name: etcd
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: etcd
  ports:
  - name: client
    port: 2379
  - name: peer
    port: 2380
---
# Client Service: routes to members that have a leader
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
spec:
  selector:
    app: etcd
  ports:
  - name: client
    port: 2379
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  annotations:
    stead.dev/replication: writes=majority,failover=majority
    stead.dev/members: "3+"  # Members can be added, but the founders are needed
spec:
  serviceName: etcd
  replicas: 3
  podManagementPolicy: Parallel  # No pod is ready until a majority is running
  persistentVolumeClaimRetentionPolicy:
    whenScaled: Retain  # With Delete, scaling to 0 would erase all data
  selector:
    matchLabels:
      app: etcd
  template:
    metadata:
      labels:
        app: etcd
      annotations:
        kubectl.kubernetes.io/default-container: etcd
    spec:
      initContainers:
      # Decides from the ordinal and the cluster's state whether to bootstrap or join
      - name: join
        image: busybox:1.37.0-musl
        env:
        - name: FOUNDERS  # The initial cluster size; do not change it when scaling
          value: "3"
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        command:
        - sh
        - -ec
        - |
          name=$(hostname); ordinal=${name##*-}; peer=http://$name.etcd:2380
          ordinals=$(seq 0 $((FOUNDERS - 1)))
          ask() { timeout 5 wget -q -O - --post-data "$2" "http://etcd-client:2379/v3/cluster/member/$1"; }
          # Succeeds if all initial members respond and none has ever joined a cluster
          all_founders_empty() {
            for founder in $ordinals; do
              timeout 5 wget -q -O /tmp/known "http://etcd-$founder.etcd:2380/members" || return 1
              if grep -q clientURLs /tmp/known; then return 1; fi
            done
          }

          state=new
          members=$(echo "$ordinals" | sed 's|.*|etcd-&=http://etcd-&.etcd:2380|' | paste -sd ,)
          if [ ! -d /var/lib/etcd/data/member/wal ]; then
            # The volume is empty. Signal that to peers by serving an empty member list.
            mkdir -p /tmp/empty; echo '[]' > /tmp/empty/members; httpd -p 2380 -h /tmp/empty
            state=existing
            until ask list '{}' > /tmp/members; do
              # Check twice, because a member that has just started also lists no peers
              if [ "$ordinal" -lt "$FOUNDERS" ] && all_founders_empty && sleep 1 && all_founders_empty; then
                state=new; break
              fi
              echo "waiting: no cluster has a leader, and not all initial members have reported an empty volume"; sleep 1
            done
          fi
          if [ "$state" = existing ]; then
            # The cluster already exists. Members join one at a time.
            until [ "$ordinal" -eq 0 ] || grep -q "http://etcd-$((ordinal - 1)).etcd[^:]*:2379" /tmp/members; do
              sleep 1; ask list '{}' > /tmp/members
            done
            if grep -q "http://$name.etcd[^:]*:2379" /tmp/members; then
              # This member is registered but lost its data, so it must rejoin with a new ID.
              id=$(tr '{' '\n' < /tmp/members | sed -n "s|^\"ID\":\"\([0-9]*\)\".*\"$peer\".*|\1|p")
              ask remove "{\"ID\":\"$id\"}" > /tmp/members
            fi
            until grep -q "\"$peer\"" /tmp/members; do
              ask add "{\"peerURLs\":[\"$peer\"]}" > /dev/null || sleep 1  # Fails while others are still joining
              ask list '{}' > /tmp/members
            done
            members=$(grep -o 'http://[^"]*:2380' /tmp/members | sed 's|http://\([^.]*\).*|\1=&|' | paste -sd ,)
          fi

          cat > /etc/etcd/etcd.yaml <<END
          name: $name
          data-dir: /var/lib/etcd/data
          listen-peer-urls: http://0.0.0.0:2380
          listen-client-urls: http://0.0.0.0:2379
          initial-advertise-peer-urls: $peer
          advertise-client-urls: http://$name.etcd.$POD_NAMESPACE.svc.cluster.local:2379
          initial-cluster: $members
          initial-cluster-state: $state
          enable-grpc-gateway: true
          END
        volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
        - name: config
          mountPath: /etc/etcd
      containers:
      - name: etcd
        image: rancher/mirrored-coreos-etcd:v3.5.9  # A Docker Hub mirror of the official image
        command: [etcd, --config-file=/etc/etcd/etcd.yaml]
        ports:
        - name: client
          containerPort: 2379
        - name: peer
          containerPort: 2380
        readinessProbe:  # A member is healthy if it has a leader
          httpGet:
            path: /health
            port: client
          periodSeconds: 2
          timeoutSeconds: 2
        volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
        - name: config
          mountPath: /etc/etcd
      volumes:
      - name: config
        emptyDir: {}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 256Mi
