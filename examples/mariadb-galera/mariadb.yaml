# A Galera cluster of three writable members. A write is acknowledged once all members have received it.
apiVersion: v1
kind: Secret
metadata:
  name: mariadb-secret
stringData:
  password: swordfish
---
# Client Service for reads and writes: routes to synced members
apiVersion: v1
kind: Service
metadata:
  name: mariadb
spec:
  selector:
    app: mariadb
  ports:
  - port: 3306
---
# Headless Service for peer discovery, including unready members
apiVersion: v1
kind: Service
metadata:
  name: mariadb-pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: mariadb
  ports:
  - port: 3306
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: mariadb-galera
data:
  galera.cnf: |
    [mariadbd]
    datadir=/var/lib/mysql/data
    bind-address=*
    skip-name-resolve
    binlog_format=ROW
    innodb_autoinc_lock_mode=2
    wsrep_on=ON
    wsrep_provider=/usr/lib/galera/libgalera_smm.so
    wsrep_cluster_name=mariadb
    wsrep_cluster_address=gcomm://mariadb-pods
    wsrep_sst_method=rsync
    # Timeouts for evicting an unresponsive member and for waiting for a quorum
    wsrep_provider_options="evs.keepalive_period=PT0.5S;evs.suspect_timeout=PT1.5S;pc.wait_prim_timeout=PT10S"
  start.sh: |
    #!/bin/bash
    # Join the running members. If there are none, the member with the newest data must bootstrap the cluster, or
    # writes would be lost. Each member therefore publishes its position and waits for all the others.
    set -eu -o pipefail
    trap 'exit 1' TERM
    cd /var/lib/mysql
    cp /etc/galera/galera.cnf /tmp/  # The server keeps the resolved path, which an update of the ConfigMap deletes
    server="mariadbd --defaults-file=/tmp/galera.cnf"

    # After a restart, these process IDs belong to other processes
    rm -f data/*.pid
    # Join under a new identity. The old one would restore the quorum of a donor that is stuck in an interrupted copy,
    # and its liveness probe would then never restart it.
    rm -f data/gvwstate.dat

    # The number of the last write that is here: after a crash, InnoDB's log knows it. A volume without a database (-3)
    # or with an interrupted copy (-2) ranks below any complete one. Galera clears the UUID during a copy, but also
    # during a schema change, so the file `joining` distinguishes the two.
    position=-1 rank=
    if [ ! -d data/mysql ]; then
      rank=-3
    elif [ -e joining ] && ! grep -qs '^uuid:.*[1-9a-f]' data/grastate.dat; then
      rank=-2
    else
      $server --wsrep-recover 2>&1 | tee /tmp/recovery
      position=$(sed -n 's/.*Recovered position: *\([^, ]*\).*/\1/p' /tmp/recovery)
    fi

    # Exchange positions with the other members on port 4569
    me="${rank:-${position##*:}} $HOSTNAME"
    echo "$me" > /tmp/state
    socat TCP-LISTEN:4569,fork,reuseaddr EXEC:'cat /tmp/state' &
    reported=
    while sleep 0.2; do
      echo "$me" > /tmp/waiting
      member='' busy=''
      for other in $(getent ahostsv4 mariadb-pods | cut -d ' ' -f 1 | sort -u | grep -vxF "$POD_IP"); do
        state=$(timeout 1 bash -c "cat < /dev/tcp/$other/4569" 2> /dev/null) || continue
        [ -n "$state" ] || continue
        if [ "$state" != started ]; then
          echo "$state" >> /tmp/waiting
        elif timeout 1 bash -c ": < /dev/tcp/$other/3306" 2> /dev/null; then
          member=$other
        else
          busy=$other
        fi
      done
      count=$(wc -l < /tmp/waiting)
      first=$(sort -k 2 /tmp/waiting | head -n 1)
      newest=$(sort -k 1,1nr -k 2 /tmp/waiting | head -n 1)
      if [ -n "$busy" ]; then
        why="$busy is starting"  # Start one member at a time
      elif [ -n "$member" ]; then
        [ "$first" != "$me" ] || break
        why="${first#* } joins first"
      else
        [ "$count" -lt "$MEMBERS" ] || [ "$newest" != "$me" ] || break
        why="no member runs, and $count of $MEMBERS say what they have; ${newest#* } has the newest data"
      fi
      [ "$why" = "$reported" ] || echo "waiting: $why"
      reported=$why
    done
    echo started > /tmp/state

    if [ -z "$member" ]; then
      if [ "$rank" = -2 ]; then
        echo "error: no member has a complete copy of the data; restore a backup"
        exit 1
      fi
      rm -f joining
      echo "bootstrapping the cluster, with writes up to ${position##*:}"
      if [ "$rank" = -3 ]; then
        rm -rf new
        [ ! -e data ] || mv data "incomplete-$EPOCHSECONDS"
        escaped=${PASSWORD//\\/\\\\}
        escaped=${escaped//\'/\'\'}
        printf '%s\n' "FLUSH PRIVILEGES;" "CREATE USER root@'%' IDENTIFIED BY '$escaped';" \
          "GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;" > /tmp/accounts.sql
        mariadb-install-db --no-defaults --datadir="$PWD/new" --skip-test-db --auth-root-socket-user=mysql \
          --extra-file=/tmp/accounts.sql
        sync -f new
        mv new data
      elif [ -e data/grastate.dat ]; then
        sed -i 's/^safe_to_bootstrap:.*/safe_to_bootstrap: 1/' data/grastate.dat
        # With a cleared UUID, Galera would number writes from 0 again, and older data would look newer
        sed -i "s/^uuid: *[0-]*$/uuid: ${position%:*}/" data/grastate.dat
      fi
    else
      touch joining  # The readiness probe removes it
    fi
    mkdir -p data
    sync .
    exec $server --wsrep-node-name="$HOSTNAME" --wsrep-node-address="$POD_IP" --wsrep-start-position="$position" \
      --wsrep-cluster-address="gcomm://$member"
  state.sh: |
    #!/bin/bash
    # 4: synced; 0: partitioned from the majority
    mariadb -NB -e "select variable_value from information_schema.global_status where variable_name='wsrep_local_state'"
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mariadb
spec:
  serviceName: mariadb-pods
  replicas: 3
  podManagementPolicy: Parallel  # After a full outage, any member may have to start first
  selector:
    matchLabels:
      app: mariadb
  template:
    metadata:
      labels:
        app: mariadb
    spec:
      securityContext:  # The image's user
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
      containers:
      - name: mariadb
        image: mariadb:10.11
        command: [bash, /etc/galera/start.sh]
        env:
        - name: MEMBERS  # Keep equal to replicas
          value: "3"
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: PASSWORD
          valueFrom:
            secretKeyRef:
              name: mariadb-secret
              key: password
        ports:
        - containerPort: 3306
        readinessProbe:
          exec:
            command: [bash, -c, "bash /etc/galera/state.sh | grep -x 4 && rm -f /var/lib/mysql/joining"]
          periodSeconds: 2
          timeoutSeconds: 2
        livenessProbe:  # Restarts a partitioned member, which then waits for the others
          exec:
            command: [bash, -c, "! bash /etc/galera/state.sh | grep -x 0"]
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 5
        volumeMounts:
        - name: data
          mountPath: /var/lib/mysql
        - name: galera
          mountPath: /etc/galera
      volumes:
      - name: galera
        configMap:
          name: mariadb-galera
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 10Gi
