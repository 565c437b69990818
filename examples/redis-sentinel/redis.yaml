# One primary and two replicas, with a Sentinel in each pod. When two Sentinels cannot reach the primary, they promote
# a replica, and the Service `redis` is updated to route to it.
apiVersion: v1
kind: Service
metadata:
  name: redis  # Clients write here. Its selector is set by the container `service`, below
spec:
  ports:
  - port: 6379
---
# Headless Service for per-pod DNS names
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
  # The Service records the last primary (in its selector) and the election epoch (in an annotation)
  service.sh: |
    account=/var/run/secrets/kubernetes.io/serviceaccount
    ask() {
      curl -sf --max-time 5 --cacert $account/ca.crt -H "Authorization: Bearer $(cat $account/token)" "$@" \
        "https://kubernetes.default.svc/api/v1/namespaces/$(cat $account/namespace)/services/redis"
    }
    load() { service=$(ask -X GET); }
    field() { printf '%s\n' "$service" | sed -n "s|.*\"$1\": *\"\([^\"]*\)\".*|\1|p"; }
  # Finds the current primary before the server starts
  join.sh: |
    set -eu
    . /scripts/service.sh
    trap 'exit 1' TERM
    [ -p /run/redis/elected ] || mkfifo /run/redis/elected
    until load; do echo "waiting: cannot read the Service redis"; sleep 1; done
    primary=$(field statefulset.kubernetes.io/pod-name)
    election=$(field redis-election)
    if [ -z "$primary" ] && [ -e /data/sentinel.conf ]; then  # The Service was deleted, but the volumes were retained
      primary=$(sed -n 's/^sentinel monitor redis \([^.]*\).*/\1/p' /data/sentinel.conf)
    fi
    echo "${primary:-redis-0}" > /run/redis/primary
    echo "${election:-0}" > /run/redis/election
  # Replicas discard their data to copy the primary. So a server with an empty volume starts only when another one is
  # the primary, or when no server has data
  guard.sh: |
    #!/bin/bash
    set -eu
    trap 'exit 1' TERM
    [ -e /data/appendonlydir ] || touch /data/empty  # Until ready.sh removes it
    [ -e /data/empty ] || exit 0
    redis-server --port 6380 --protected-mode no --save '' --dir /run/redis > /dev/null &  # Signals an empty volume
    cli() { timeout 5 redis-cli -e -h "$pod.redis-pods" "$@" 2> /dev/null; }
    while :; do
      copies=() unknown='' candidate='' running=0
      for pod in $(seq -f redis-%g 0 $((SERVERS - 1))); do
        if [ "$pod" = "$HOSTNAME" ] || cli -p 6380 ping > /dev/null; then continue; fi
        if ! info=$(cli info) || ! grep -q ^loading:0 <<< "$info"; then unknown+=" $pod"; continue; fi
        running=$((running + 1))
        if grep -q ^role:master <<< "$info"; then echo "$pod" > /run/redis/primary; exit; fi
        if grep -q '^slave_priority:[1-9]' <<< "$info"; then candidate=$pod; fi
        if grep -q '^db[0-9]' <<< "$info"; then
          offset=$(sed -n 's/^master_repl_offset:\([0-9]*\).*/\1/p' <<< "$info")
          title=$(cli config get proc-title-template) || unknown+=" $pod"
          copies+=("$offset ${title##*=} $pod")
        fi
      done
      if [ -n "$unknown" ]; then
        echo "waiting: this volume is empty, and these servers may have data but do not respond:$unknown"
      elif [ -n "$candidate" ]; then
        echo "waiting: this volume is empty, and $candidate has not taken over yet"
        # With most volumes empty, too few Sentinels run for an election
        if [ $((2 * running)) -le "$SERVERS" ]; then pod=$candidate cli -p 26379 sentinel failover redis || true; fi
      elif [ ${#copies[@]} = 0 ]; then
        exit 0
      else  # All were down, so none can be elected yet: allow it for the one with the newest data
        pod=$(printf '%s\n' "${copies[@]}" | sort -k 1,1n -k 2,2n | tail -n 1 | cut -d ' ' -f 3)
        cli config set replica-priority 100 > /dev/null || echo "$pod does not respond"
      fi
      sleep 1
    done
  redis.sh: |
    #!/bin/bash
    set -eu
    trap 'exit 1' TERM
    # The primary is read from the Service at pod startup, and from the local Sentinel after a crash
    elected() { redis-cli -p 26379 sentinel get-master-addr-by-name redis | head -n 1 | cut -d . -f 1; }
    until redis-cli -p 26379 ping > /dev/null 2>&1; do sleep 0.1; done
    if [ -e /run/redis/started ]; then elected > /run/redis/primary; fi
    touch /run/redis/started
    primary=$(cat /run/redis/primary)
    # A restarted primary yields to an eligible replica: a failover may already be in progress, and writes accepted
    # here in the meantime would be lost
    another_can() {
      for pod in $(redis-cli -p 26379 sentinel replicas redis | grep -A 1 -x ip | grep redis-pods); do
        if timeout 1 redis-cli -h "$pod" info replication 2>&1 | grep -q 'slave_priority:[1-9]'; then return 0; fi
      done
      return 1
    }
    while [ "$primary" = "$HOSTNAME" ] && another_can; do
      sleep 0.2
      primary=$(elected)
    done
    [ "$primary" = "$HOSTNAME" ] || set -- --replicaof "$primary.redis-pods" 6379
    # Replication offsets do not survive a restart, so the time of the last write is published for guard.sh
    written=$(find /data -name lost+found -prune -o -name 'appendonly.aof.*' -printf '%T@\n' | sort -n | tail -n 1)
    # Writes are synced before they are acknowledged, and rejected while no replica is connected. A server cannot be
    # promoted until it has replicated since its start (priority 0, until ready.sh changes it)
    exec redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no \
      --min-replicas-to-write 1 --min-replicas-max-lag 3 --repl-diskless-sync-delay 0 \
      --replica-announce-ip "$HOSTNAME.redis-pods" --replica-priority 0 \
      --proc-title-template "{title} last-write=${written:-0}" "$@"
  ready.sh: |
    #!/bin/bash
    set -eu
    info=$(redis-cli info)
    require() { [[ $info =~ $1 ]] || { echo "INFO does not show $1"; exit 1; }; }
    require '[[:space:]]loading:0'
    require 'role:master|master_link_status:up'
    if [ -e /data/empty ]; then  # To take over after an outage, it needs its copy on disk and a Sentinel that knows it
      require 'aof_rewrite_in_progress:0.*aof_rewrite_scheduled:0'
      [[ $info == *role:master* ]] || redis-cli -p 26379 sentinel replicas redis | grep -x "$HOSTNAME.redis-pods"
      rm -f /data/empty
    fi
    redis-cli config set replica-priority 100
  sentinel.sh: |
    #!/bin/bash
    set -eu
    if [ ! -e /data/sentinel.conf ]; then
      cat > /data/sentinel.new <<END
    protected-mode no
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip $HOSTNAME.redis-pods
    sentinel monitor redis $(cat /run/redis/primary).redis-pods 6379 2
    sentinel down-after-milliseconds redis 1000
    sentinel failover-timeout redis 5000
    sentinel current-epoch $(cat /run/redis/election)
    END
      sync /data/sentinel.new
      mv /data/sentinel.new /data/sentinel.conf
    fi
    # Reports the primary to the container `service`, at startup and after each election
    tell() {
      until redis-cli -p 26379 ping 2>&1; do sleep 0.1; done
      redis-cli -p 26379 sentinel debug info-period 1000  # The default can take ten seconds to find a new replica
      redis-cli -p 26379 subscribe +switch-master +promoted-slave | while read -r _; do
        # Read the epoch first: the old primary paired with the new epoch would never be corrected
        election=$(redis-cli -p 26379 sentinel master redis | grep -A 1 -x config-epoch | tail -n 1)
        primary=$(redis-cli -p 26379 sentinel get-master-addr-by-name redis | head -n 1)
        if [ -n "$primary" ] && [ -n "$election" ]; then echo "${primary%%.*} $election" > /run/redis/elected; fi
      done
    }
    tell > /dev/null &
    exec redis-server /data/sentinel.conf --sentinel
  lead.sh: |
    set -eu
    . /scripts/service.sh
    # The highest epoch wins. The resourceVersion prevents overwriting a concurrent update
    lead() {
      load || return 1
      last=$(field redis-election)
      [ "$2" -gt "${last:--1}" ] || return 0
      ask -o /dev/null -X PATCH -H 'Content-Type: application/merge-patch+json' -d '{
          "metadata": {"resourceVersion": "'"$(field resourceVersion)"'", "annotations": {"redis-election": "'"$2"'"}},
          "spec": {"selector": {"statefulset.kubernetes.io/pod-name": "'"$1"'"}}}' || return 1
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
        command: [sh, /scripts/join.sh]
        volumeMounts: &mounts
        - name: data
          mountPath: /data
        - name: scripts
          mountPath: /scripts
        - name: run
          mountPath: /run/redis
      - name: guard
        image: redis:7
        command: [bash, /scripts/guard.sh]
        env:
        - name: SERVERS  # Keep equal to replicas
          value: "3"
        volumeMounts: *mounts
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
          timeoutSeconds: 5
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
