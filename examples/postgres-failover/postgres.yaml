# Patroni runs PostgreSQL in each pod and elects the primary. It stores its state in Endpoints objects, and points the
# Service `postgres` at the primary.
apiVersion: v1
kind: Secret
metadata:
  name: postgres-secret
stringData:
  password: swordfish
  replication-password: pilotfish
---
# Write Service. It has no selector, because Patroni manages its Endpoints
apiVersion: v1
kind: Service
metadata:
  name: postgres
  labels:
    app: postgres
spec:
  ports:
  - name: postgresql
    port: 5432
---
# Read Service: routes to any ready server
apiVersion: v1
kind: Service
metadata:
  name: postgres-read
spec:
  selector:
    app: postgres
  ports:
  - port: 5432
---
# Headless Service for per-pod DNS names
apiVersion: v1
kind: Service
metadata:
  name: postgres-pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: postgres
  ports:
  - port: 5432
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: postgres
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: postgres
rules:
- apiGroups: [""]
  resources: [endpoints]
  verbs: [create, get, list, patch, update, watch]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, patch, update, watch]
- apiGroups: [""]
  resources: [services]  # A Service protects the configuration Endpoints from cleanup
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: postgres
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: postgres
subjects:
- kind: ServiceAccount
  name: postgres
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: postgres-patroni
data:
  # Patroni does not recover from being killed while it fills an empty volume. This script discards such an attempt
  start.sh: |
    #!/bin/sh
    set -eu
    trap 'exit 1' TERM
    account=/var/run/secrets/kubernetes.io/serviceaccount
    namespace=https://kubernetes.default.svc/api/v1/namespaces/$PATRONI_KUBERNETES_NAMESPACE
    endpoints=$namespace/endpoints
    api() {
      curl -fsS --max-time 30 --cacert $account/ca.crt -H "Authorization: Bearer $(cat $account/token)" "$@"
    }
    # A force-deleted primary loses its token and cannot release its lease, so the other servers do that. Even if it
    # still runs, it cannot commit once its synchronous standby is promoted
    while sleep 1; do
      api "$namespace/pods?watch=true&labelSelector=app=postgres&timeoutSeconds=600" -N --max-time 610 |
        grep --line-buffered '"type": *"DELETED"' | while read -r event; do
          printf %s "$event" | python3 /etc/patroni/release.py |
            api "$endpoints/postgres" -X PATCH -H 'Content-Type: application/json-patch+json' -d @- || true
        done
    done > /dev/null 2>&1 &
    # A copy gets pg_control last, and postmaster.opts exists once a server has run here
    if [ ! -e /data/postgres/global/pg_control ] && [ ! -e /data/postgres/postmaster.opts ]; then
      rm -rf /data/postgres
    fi
    # Only postgres-0 creates the database, so an unfinished attempt is always its own
    if [ "$PATRONI_NAME" != postgres-0 ]; then
      sed '/^bootstrap:/,$d' /etc/patroni/patroni.yml > /tmp/patroni.yml
      exec patroni /tmp/patroni.yml
    fi
    # Patroni sets this annotation to "" before initdb, and to the database's ID before clients can write
    config=$(api "$endpoints?fieldSelector=metadata.name=postgres-config")
    if printf %s "$config" | grep -q '"initialize": *""'; then
      echo "the first start was interrupted: starting over"
      [ ! -e /data/postgres ] || mv /data/postgres "$(mktemp -d /data/interrupted.XXXXXX)"
      api "$endpoints/postgres-config" -o /dev/null -X PATCH -H 'Content-Type: application/merge-patch+json' \
        -d '{"metadata": {"annotations": {"initialize": null}}}'
    fi
    exec patroni /etc/patroni/patroni.yml
  # Converts a pod's watch event to a patch that releases the lease only if that pod holds it
  release.py: |
    import json, sys
    pod = json.load(sys.stdin)["object"]["metadata"]
    print(json.dumps([
        {"op": "test", "path": "/subsets/0/addresses/0/targetRef/uid", "value": pod["uid"]},
        {"op": "test", "path": "/metadata/annotations/leader", "value": pod["name"]},
        {"op": "remove", "path": "/metadata/annotations/leader"},
    ]))
  # Commits need a standby, which needs its replication slot. Patroni would create that a cycle after the promotion
  pre-promote.sh: |
    #!/bin/sh
    for server in 0 1 2; do
      [ "postgres-$server" = "$(uname -n)" ] ||
        psql -h /tmp -U postgres -qtc "select pg_create_physical_replication_slot('postgres_$server', true)" || true
    done
  patroni.yml: |
    scope: postgres
    kubernetes:
      use_endpoints: true
      scope_label: app
      labels: {app: postgres}
      ports: [{name: postgresql, port: 5432}]
    restapi:
      listen: 0.0.0.0:8008
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgres
      bin_dir: /usr/lib/postgresql/15/bin
      pgpass: /tmp/pgpass
      pre_promote: sh /etc/patroni/pre-promote.sh
      basebackup: [verbose, checkpoint: fast]
      # Clone the primary again if a replica's data cannot be reused
      remove_data_directory_on_rewind_failure: true
      remove_data_directory_on_diverged_timelines: true
      parameters:
        unix_socket_directories: /tmp
        wal_retrieve_retry_interval: 500ms  # How often a replica retries its connection to the primary
      pg_hba:
      - local  all          all       trust
      - host   all          all  all  scram-sha-256
      - host   replication  all  all  scram-sha-256
    bootstrap:  # Keep this section last: start.sh cuts it off for the other servers
      initdb: [data-checksums, encoding: UTF8]
      # Cluster-wide settings, read only at bootstrap. Change them later with patronictl edit-config
      dcs:
        synchronous_mode: true  # Commits wait for a synchronous standby, and only that standby can be promoted
        synchronous_mode_strict: true  # Block writes while there is no standby
        primary_start_timeout: 0  # Fail over immediately if the primary crashes
        # In seconds. A leader that has not renewed its lease within `ttl` is replaced
        ttl: 8
        loop_wait: 1
        retry_timeout: 3
        postgresql:
          use_pg_rewind: true
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: postgres
spec:
  serviceName: postgres-pods
  replicas: 3
  podManagementPolicy: Parallel  # The pod with the newest data must be able to start first
  selector:
    matchLabels:
      app: postgres
  template:
    metadata:
      labels:
        app: postgres
    spec:
      serviceAccountName: postgres
      securityContext:  # The image's user
        runAsUser: 101
        runAsGroup: 103
        fsGroup: 103
        fsGroupChangePolicy: OnRootMismatch  # PostgreSQL rejects a data directory with a changed mode
      containers:
      - name: postgres
        image: ghcr.io/zalando/spilo-15:3.0-p1  # PostgreSQL 15 and Patroni
        command: [sh, /etc/patroni/start.sh]
        env:
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: PATRONI_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: PATRONI_KUBERNETES_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: PATRONI_KUBERNETES_POD_IP
          value: $(POD_IP)
        - name: PATRONI_POSTGRESQL_CONNECT_ADDRESS
          value: $(POD_IP):5432
        - name: PATRONI_RESTAPI_CONNECT_ADDRESS
          value: $(POD_IP):8008
        - name: PATRONI_SUPERUSER_USERNAME
          value: postgres
        - name: PATRONI_SUPERUSER_PASSWORD
          valueFrom:
            secretKeyRef:
              name: postgres-secret
              key: password
        - name: PATRONI_REPLICATION_USERNAME
          value: replica
        - name: PATRONI_REPLICATION_PASSWORD
          valueFrom:
            secretKeyRef:
              name: postgres-secret
              key: replication-password
        - name: PGHOST
          value: /tmp
        ports:
        - name: postgresql
          containerPort: 5432
        - name: patroni
          containerPort: 8008
        readinessProbe:
          httpGet:
            path: /readiness
            port: patroni
          periodSeconds: 2
          timeoutSeconds: 2
        livenessProbe:
          exec:
            command:
            - sh
            - -c
            - |
              # 503 means that Patroni's main loop hangs. No response is normal while Patroni starts
              [ "$(curl -s -m 1 -o /dev/null -w '%{http_code}' http://127.0.0.1:8008/liveness)" != 503 ] || exit 1
              # When all servers start at once, Patroni may configure a standby without primary_conninfo, which needs
              # a restart. Skip the restart while there is no leader, because it would delay the election
              [ ! -e /data/postgres/standby.signal ] || grep -q ^primary_conninfo /data/postgres/postgresql.conf ||
                curl -sf -o /dev/null http://127.0.0.1:8008/leader ||
                ! curl -sf http://127.0.0.1:8008/cluster | grep -q '"role": "leader", "state": "running"'
          periodSeconds: 3
          timeoutSeconds: 5
        volumeMounts:
        - name: data
          mountPath: /data
        - name: patroni
          mountPath: /etc/patroni
      volumes:
      - name: patroni
        configMap:
          name: postgres-patroni
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 10Gi
