# One server takes writes, two copy it. A Sentinel in each pod watches; when two of them miss the server that takes
# writes, they elect another, and the Service `redis` leads there.
apiVersion: v1
kind: Service
metadata:
  name: redis  # Clients write here. Its selector is set by the container `service`, below
spec:
  ports:
  - port: 6379
---
# Names for each server
apiVersion: v1
kind: Service
metadata:
  name: redis-pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: redis
  ports:
  - port: 6379
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: redis
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: redis
rules:
- apiGroups: [""]
  resources: [services]
  resourceNames: [redis]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: redis
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: redis
subjects:
- kind: ServiceAccount
  name: redis
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-scripts
data:
  # The Service remembers who took writes last (its selector), and since which election (an annotation)
  service.sh: |
    account=/var/run/secrets/kubernetes.io/serviceaccount
    ask() {
      curl -sf --max-time 5 --cacert $account/ca.crt -H "Authorization: Bearer $(cat $account/token)" "$@" \
        https://kubernetes.default.svc/api/v1/namespaces/$(cat $account/namespace)/services/redis
    }
    field() { echo "$service" | sed -n "s/.*\"$1\": *\"\([^\"]*\)\".*/\1/p" | head -n 1; }
  # Before a pod starts: who takes writes?
  join.sh: |
    set -eu
    . /scripts/service.sh
    trap 'exit 1' TERM
    while :; do
      if service=$(ask); then
        primary=$(field statefulset.kubernetes.io/pod-name)
        # Without its data this server may not go on as it was: the others would copy nothing
        if [ "$primary" != "$HOSTNAME" ] || [ -e /data/appendonlydir ]; then break; fi
        echo "waiting: the data of $HOSTNAME is gone, and no other server has taken over yet"
      fi
      sleep 1
    done
    if [ -z "$primary" ] && [ -e /data/sentinel.conf ]; then  # The Service was deleted; the volumes are from before
      primary=$(sed -n 's/^sentinel monitor redis \([^.]*\).*/\1/p' /data/sentinel.conf)
    fi
    echo "${primary:-redis-0}" > /run/redis/primary
  redis.sh: |
    set -eu
    trap 'exit 1' TERM
    # At the pod's start the Service knows who takes writes; after a crash the Sentinel beside this server does
    elected() { redis-cli -p 26379 sentinel get-master-addr-by-name redis | head -n 1 | cut -d . -f 1; }
    if [ -e /run/redis/started ]; then elected > /run/redis/primary; fi
    touch /run/redis/started
    primary=$(cat /run/redis/primary)
    # Whoever took writes and starts again leaves them to another, if one can: the Sentinels may be electing it already,
    # and what is written here meanwhile would be lost
    until redis-cli -p 26379 ping > /dev/null 2>&1; do sleep 0.1; done
    another_can() {
      for pod in $(redis-cli -p 26379 sentinel replicas redis | grep -A 1 -x ip | grep redis-pods); do
        if timeout 1 redis-cli -h "$pod" info replication 2>&1 | grep -q slave_priority:[1-9]; then return 0; fi
      done
      return 1
    }
    while [ "$primary" = "$HOSTNAME" ] && another_can; do
      sleep 0.2
      primary=$(elected)
    done
    [ "$primary" = "$HOSTNAME" ] || set -- --replicaof "$primary.redis-pods" 6379
    # A write is on disk before it is acknowledged, and refused while no other server follows. A server that has not
    # followed another since it started cannot be elected (priority 0, until ready.sh changes it)
    exec redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no \
      --min-replicas-to-write 1 --min-replicas-max-lag 3 --repl-diskless-sync-delay 0 \
      --replica-announce-ip "$HOSTNAME.redis-pods" --replica-priority 0 "$@"
  ready.sh: |
    redis-cli info replication | grep -e role:master -e master_link_status:up &&
      redis-cli config set replica-priority 100
  sentinel.sh: |
    set -eu
    if [ ! -e /data/sentinel.conf ]; then
      cat > /data/sentinel.conf <<END
    protected-mode no
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip $HOSTNAME.redis-pods
    sentinel monitor redis $(cat /run/redis/primary).redis-pods 6379 2
    sentinel down-after-milliseconds redis 1000
    sentinel failover-timeout redis 5000
    END
    fi
    # Tells the container `service` who takes writes: now, and after each election
    tell() {
      until redis-cli -p 26379 ping; do sleep 0.1; done
      redis-cli -p 26379 sentinel debug info-period 1000  # Else it may not hear of a new server for ten seconds
      redis-cli -p 26379 subscribe +switch-master +promoted-slave | while read -r line; do
        # In this order: the old primary under the number of the new election would never be corrected
        election=$(redis-cli -p 26379 sentinel master redis | grep -A 1 -x config-epoch | tail -n 1)
        primary=$(redis-cli -p 26379 sentinel get-master-addr-by-name redis | head -n 1)
        echo "${primary%%.*} $election" > /run/redis/elected
      done
    }
    tell > /dev/null 2>&1 &
    exec redis-server /data/sentinel.conf --sentinel
  lead.sh: |
    set -eu
    . /scripts/service.sh
    # The newest election counts. With the version that was read, so that nobody else's change is undone
    lead() {
      service=$(ask) || return 1
      last=$(field redis-election)
      [ "$2" -gt "${last:--1}" ] || return 0
      ask -o /dev/null -X PATCH -H 'Content-Type: application/merge-patch+json' -d '{
          "metadata": {"resourceVersion": "'$(field resourceVersion)'", "annotations": {"redis-election": "'$2'"}},
          "spec": {"selector": {"statefulset.kubernetes.io/pod-name": "'$1'"}}}' || return 1
      echo "writes go to $1 (election $2)"
    }
    exec 3<> /run/redis/elected
    while read -r primary election <&3; do
      until lead "$primary" "$election"; do sleep 0.2; done
    done &
    trap 'exit 0' TERM
    wait
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis
spec:
  serviceName: redis-pods
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: redis
  template:
    metadata:
      labels:
        app: redis
      annotations:
        kubectl.kubernetes.io/default-container: redis
    spec:
      serviceAccountName: redis
      securityContext:  # Any user will do
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
      initContainers:
      - name: join
        image: curlimages/curl:8.10.1
        command: [sh, -c, "mkfifo /run/redis/elected; exec sh /scripts/join.sh"]
        volumeMounts: &mounts
        - name: data
          mountPath: /data
        - name: scripts
          mountPath: /scripts
        - name: run
          mountPath: /run/redis
      containers:
      - name: redis
        image: redis:7
        command: [bash, /scripts/redis.sh]
        ports:
        - containerPort: 6379
        readinessProbe:
          exec:
            command: [bash, /scripts/ready.sh]
          periodSeconds: 1
          timeoutSeconds: 2
        volumeMounts: *mounts
      - name: sentinel
        image: redis:7
        command: [bash, /scripts/sentinel.sh]
        ports:
        - containerPort: 26379
        volumeMounts: *mounts
      - name: service
        image: curlimages/curl:8.10.1
        command: [sh, /scripts/lead.sh]
        volumeMounts: *mounts
      volumes:
      - name: scripts
        configMap:
          name: redis-scripts
      - name: run
        emptyDir: {}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 1Gi
