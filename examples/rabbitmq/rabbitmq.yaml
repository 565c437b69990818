# Headless Service for peer discovery, including unready nodes
apiVersion: v1
kind: Service
metadata:
  name: rabbitmq
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: rabbitmq
  ports:
  - name: amqp
    port: 5672
  - name: nodes
    port: 25672
---
# Client Service: routes to ready nodes
apiVersion: v1
kind: Service
metadata:
  name: rabbitmq-client
spec:
  selector:
    app: rabbitmq
  ports:
  - name: amqp
    port: 5672
  - name: management
    port: 15672
---
apiVersion: v1
kind: Secret
metadata:
  name: rabbitmq
stringData:
  cookie: all-nodes-of-a-cluster-have-the-same
  # Imported on every start. RABBITMQ_DEFAULT_USER would be missing for good after an interrupted first start
  definitions.json: |
    {
      "vhosts": [{"name": "/"}],
      "users": [{"name": "admin", "password": "swordfish", "tags": ["administrator"]}],
      "permissions": [{"user": "admin", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: rabbitmq-config
data:
  enabled_plugins: "[rabbitmq_management]."
  rabbitmq.conf: |
    cluster_formation.peer_discovery_backend = classic_config
    cluster_formation.classic_config.nodes.1 = rabbit@rabbitmq-0.rabbitmq
    cluster_formation.classic_config.nodes.2 = rabbit@rabbitmq-1.rabbitmq
    cluster_formation.classic_config.nodes.3 = rabbit@rabbitmq-2.rabbitmq
    # After the last retry, a node that has found no peers would start a cluster of its own
    cluster_formation.discovery_retry_limit = 1000000
    # Gives a node that joins a replica of each quorum queue that has fewer than three
    quorum_queue.continuous_membership_reconciliation.enabled = true
    quorum_queue.continuous_membership_reconciliation.target_group_size = 3
    quorum_queue.continuous_membership_reconciliation.interval = 30000
    definitions.import_backend = local_filesystem
    definitions.local.path = /etc/rabbitmq/definitions.json
    log.console = true
  # Returns ok if this node's replicas have all that was committed a second ago
  catch-up.erl: |
    Nodes = fun(Queue) -> maps:get(nodes, amqqueue:get_type_state(Queue)) end,
    Progress = fun
      (rabbit_quorum_queue, Q) ->
        {Id, _} = Leader = amqqueue:get_pid(Q),
        #{state := leader, commit_index := Committed} = ra:key_metrics(Leader),
        fun() -> #{membership := voter, last_applied := Own} = ra:key_metrics({Id, node()}), Own >= Committed end;
      (rabbit_stream_queue, Q) ->
        {resource, VHost, queue, Name} = amqqueue:get_name(Q),
        % RabbitMQ adds only the replicas of quorum queues by itself
        lists:member(node(), Nodes(Q)) orelse rabbit_stream_queue:add_replica(VHost, Name, node()),
        Offset = fun(Member) ->
          hd([N || Row <- rabbit_stream_queue:status(VHost, Name), lists:member(Member, Row), {offset, N} <- Row])
        end,
        Written = Offset({role, writer}),
        fun() -> Offset({node, node()}) - Written >= 0 end
    end,
    Checks = [{Q, catch Progress(amqqueue:get_type(Q), Q)} || Q <- rabbit_amqqueue:list(),
      lists:member(amqqueue:get_type(Q), [rabbit_quorum_queue, rabbit_stream_queue]),
      length(Nodes(Q) -- [node()]) < 3],
    timer:sleep(1000),
    case [element(4, amqqueue:get_name(Q)) || {Q, Check} <- Checks, (catch Check()) =/= true] of
      [] -> ok;
      Behind -> Behind
    end.
  ready.sh: |
    #!/bin/bash
    : 2> /dev/null < /dev/tcp/127.0.0.1/5672 || { echo "the node is starting, or waiting for a quorum"; exit 1; }
    [ -e /var/lib/rabbitmq/catching-up ] || exit 0
    behind=$(HOME=/tmp rabbitmqctl eval "$(< /scripts/catch-up.erl)")
    [ "$behind" = ok ] || { echo "this node is new, and is still copying the queues $behind"; exit 1; }
    rm -f /var/lib/rabbitmq/catching-up
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rabbitmq
  annotations:
    stead.dev/replication: writes=two,failover=majority  # Only for quorum queues and streams
    stead.dev/members: "3"  # rabbitmq.conf and the scripts list them
spec:
  serviceName: rabbitmq
  replicas: 3
  podManagementPolicy: Parallel  # No node is ready before a majority runs
  selector:
    matchLabels:
      app: rabbitmq
  template:
    metadata:
      labels:
        app: rabbitmq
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
          if [ -e /volume/mnesia ]; then exit; fi
          trap 'exit 1' TERM
          others() {
            for pod in rabbitmq-0 rabbitmq-1 rabbitmq-2; do
              [ "$pod" = "$(hostname)" ] || "$1" "$pod.rabbitmq" > /dev/null 2>&1 || return 1
            done
          }
          healthy() { nc -w 5 "$1" 5672 -e true; }
          empty() { timeout 5 wget -q -O - "http://$1:8099/state"; }
          decided() { [ "$(empty "$1")" != waiting ]; }
          mkdir -p /tmp/join; echo waiting > /tmp/join/state; httpd -p 8099 -h /tmp/join
          until others empty; do
            if others healthy; then touch /volume/rejoin; exit; fi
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
      - name: rabbitmq
        image: rabbitmq:4.2-management
        command:
        - bash
        - -ec
        - |
          # The cluster must forget a node that lost its volume, or it never gets new replicas of the queues
          if [ -e /var/lib/rabbitmq/rejoin ]; then
            peer=rabbit@rabbitmq-$(((${HOSTNAME##*-} + 1) % 3)).rabbitmq
            ctl() { HOME=/tmp rabbitmqctl -n "$peer" "$@"; }
            members=$(ctl eval 'rabbit_nodes:list_members().')
            if [[ $members == *"$RABBITMQ_NODENAME"* ]]; then ctl forget_cluster_node "$RABBITMQ_NODENAME"; fi
            mv /var/lib/rabbitmq/rejoin /var/lib/rabbitmq/catching-up
          fi
          exec docker-entrypoint.sh rabbitmq-server
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        # The node name is its identity, so it must be stable across restarts
        - name: RABBITMQ_NODENAME
          value: rabbit@$(POD_NAME).rabbitmq
        - name: RABBITMQ_USE_LONGNAME
          value: "true"
        - name: RABBITMQ_ERLANG_COOKIE
          valueFrom:
            secretKeyRef:
              name: rabbitmq
              key: cookie
        # One Erlang scheduler without busy waiting is enough for a demo
        - name: RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS
          value: +S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none
        ports:
        - name: amqp
          containerPort: 5672
        - name: management
          containerPort: 15672
        readinessProbe:
          exec:
            command: [bash, /scripts/ready.sh]
          periodSeconds: 5
          timeoutSeconds: 60
        volumeMounts:
        - name: config
          mountPath: /scripts
        - name: config
          mountPath: /etc/rabbitmq/rabbitmq.conf
          subPath: rabbitmq.conf
        - name: config
          mountPath: /etc/rabbitmq/enabled_plugins
          subPath: enabled_plugins
        - name: secret
          mountPath: /etc/rabbitmq/definitions.json
          subPath: definitions.json
        - name: data
          mountPath: /var/lib/rabbitmq
      volumes:
      - name: config
        configMap:
          name: rabbitmq-config
      - name: secret
        secret:
          secretName: rabbitmq
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 256Mi
