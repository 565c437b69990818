# The members find each other by these names, also before they are ready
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
# Clients come here, and reach members that have a leader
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
spec:
  serviceName: etcd
  replicas: 3
  podManagementPolicy: Parallel  # None is ready before most of them run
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
      # Decides from the ordinal, and from what the cluster says, how this member begins
      - name: join
        image: busybox:latest
        env:
        - name: FOUNDERS  # How many begin together; stays as it is when the set grows
          value: "3"
        command:
        - sh
        - -ec
        - |
          name=$(hostname); ordinal=${name##*-}; peer=http://$name.etcd:2380
          ordinals=$(seq 0 $((FOUNDERS - 1)))
          ask() { timeout 5 wget -q -O - --post-data "$2" "http://etcd-client:2379/v3/cluster/member/$1"; }
          # Whether every founder answers, and none of them has ever been in a cluster
          nobody_began() {
            for founder in $ordinals; do
              timeout 5 wget -q -O /tmp/known "http://etcd-$founder.etcd:2380/members" || return 1
              if grep -q clientURLs /tmp/known; then return 1; fi
            done
          }

          state=new
          members=$(echo "$ordinals" | sed 's|.*|etcd-&=http://etcd-&.etcd:2380|' | paste -sd ,)
          if [ ! -d /var/lib/etcd/data/member/wal ]; then
            # Without data. Whoever asks is told so, where a member would say whom it knows.
            mkdir -p /tmp/nobody; echo '[]' > /tmp/nobody/members; httpd -p 2380 -h /tmp/nobody
            state=existing
            until ask list '{}' > /tmp/members; do
              # Asked twice, as a member that has only just started knows nobody yet
              if [ "$ordinal" -lt "$FOUNDERS" ] && nobody_began && sleep 1 && nobody_began; then
                state=new; break
              fi
              echo "waiting: no cluster has a leader, and not every founder says that there is none"; sleep 1
            done
          fi
          if [ "$state" = existing ]; then
            # A cluster is there already. Members join it one after the other.
            until [ "$ordinal" -eq 0 ] || grep -q "http://etcd-$((ordinal - 1)).etcd:2379" /tmp/members; do
              sleep 1; ask list '{}' > /tmp/members
            done
            if grep -q "http://$name.etcd:2379" /tmp/members; then
              # It knows this member, whose data is gone: to the others it is somebody new.
              id=$(tr '{' '\n' < /tmp/members | sed -n "s|^\"ID\":\"\([0-9]*\)\".*\"$peer\".*|\1|p")
              ask remove "{\"ID\":\"$id\"}" > /tmp/members
            fi
            until grep -q "\"$peer\"" /tmp/members; do
              ask add "{\"peerURLs\":[\"$peer\"]}" > /dev/null || sleep 1  # Refused while others are still joining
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
          advertise-client-urls: http://$name.etcd:2379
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
        image: rancher/mirrored-coreos-etcd:v3.5.9  # etcd's own image, as Docker Hub has it
        command: [etcd, --config-file=/etc/etcd/etcd.yaml]
        ports:
        - name: client
          containerPort: 2379
        - name: peer
          containerPort: 2380
        readinessProbe:  # Healthy is who has a leader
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
