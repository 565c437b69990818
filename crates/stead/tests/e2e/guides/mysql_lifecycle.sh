#!/bin/bash
# The steps of mysql_lifecycle.rs, which use the functions of mysql.sh.

new() { stead new mysql shop --apply "$@"; }
root() { stead exec "$1" -- mysql --user=root --unbuffered -NBe "$2"; }
ready() { stead wait --for=create "pod/$1" && stead wait --for=condition=Ready="${2:-true}" "pod/$1" --timeout=5m; }
explains() { eventually prints "$2" stead why "pod/$1"; }
equals() { [ "$("${@:2}")" = "$1" ]; }
has_order() { equals 1 on "$1" "select count(*) from orders where n = $2"; }

create() {
  new "$@"
  sql 'create table orders (n int primary key); create table written like orders'
}

# Blocks the replication of a server, whose threads keep running
stall() {
  root "$1" 'lock tables app.orders read; select "locked"; do sleep(900)' > "lock-$1" 2>&1 &
  eventually grep -q locked "lock-$1"
}
resume() { root "$1" "kill $(root "$1" 'select id from performance_schema.processlist where state = "User sleep"')"; }

# Keeps a pod from opening connections to the other servers
isolate() {
  stead apply -f - <<< "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: isolate}
spec:
  podSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: $1}}
  policyTypes: [Egress]
  egress: [{ports: [{port: 53, protocol: UDP}]}]"
}

# Usage: take_snapshot NAME POD. Prints the name of the VolumeSnapshot.
take_snapshot() {
  stead volume snapshot sts/shop --name "$1" >&2
  stead get volumesnapshots --no-headers | grep "^$1.* data-$2 " | cut -d ' ' -f 1
}

check_concurrent_copies() {
  # The throttled replicas start while the rollout has not reached the primary
  new --replicas 3 --setting clone_max_data_bandwidth=4
  prints 'which another server is copying' stead logs -l app.kubernetes.io/instance=shop --tail=-1
  equals '0 0 0' stead get pods -o 'jsonpath={..restartCount}'
  new --replicas 2 --setting clone_max_data_bandwidth-
}

check_lag() {
  ready shop-1
  stall shop-1
  sql 'insert into orders values (1)'
  explains shop-1 'more than 5 s behind shop-0'
  ready shop-1 false
  resume shop-1
  ready shop-1
  has_order shop-1 1
}

expire_log() {
  root "$1" 'flush binary logs'
  eventually purge "$1" "$(root "$1" 'show binary log status' | cut -f 1)"
}
purge() { [[ $(root "$1" "purge binary logs to '$2'; show binary logs") == "$2"* ]]; }

check_expired_log() {
  root shop-1 'stop replica'
  explains shop-1 'replication is not running'
  root shop-0 'set global offline_mode = on'
  prints 'replication is not running' stead exec shop-1 -- bash /scripts/ready.sh
  root shop-0 'set global offline_mode = off'
  sql 'insert into orders values (2)'
  expire_log shop-0
  root shop-1 'start replica'
  eventually has_order shop-1 2
  prints 'has expired' stead logs shop-1 --previous
}

check_damage() {
  root shop-1 'flush local binary logs'
  stead exec shop-1 -- sh -c 'cd /var/lib/mysql/data; tail -n 1 binlog.index |
    xargs -I % dd if=/dev/zero of=% bs=4 count=1 conv=notrunc'
  stead delete pod shop-1
  ready shop-1
  prints 'the data is damaged' stead logs shop-1 --previous
  has_order shop-1 2
}

# A NetworkPolicy leaves open connections alone
is_cut_off() {
  root shop-0 "select concat('kill ', id, ';') from performance_schema.processlist where user = 'replication'" |
    stead exec -i shop-0 -- mysql --user=root --force || true
  prints 'cannot reach shop-0' stead why pod/shop-1
}

check_isolation() {
  isolate shop-1
  eventually is_cut_off
  stead delete netpol isolate
  ready shop-1
}

set_partition() { stead patch sts shop -p '{"spec":{"updateStrategy":{"rollingUpdate":{"partition":'"$1"'}}}}'; }

check_slow_start() {
  stead delete pvc data-shop-2
  sql 'create event tick on schedule every 1 second do replace into written values (unix_timestamp())'
  # The new replica applies nothing after its copy
  new --replicas 3 --set max-lag-seconds=900 --setting 'init_replica=do sleep(900)' --wait=false
  explains shop-2 'is catching up with shop-0'
  # It does not become Ready when the primary is unavailable, either. The rollout would replace such a primary.
  set_partition 2
  root shop-0 'set global offline_mode = on'
  explains shop-2 'started empty'
  root shop-0 'set global offline_mode = off; drop event app.tick'
  ready shop-0
  set_partition 0
  new --replicas 2 --set max-lag-seconds=5 --setting init_replica-
}

check_invalid_setting() {
  primary=$(stead get pod shop-0 -o 'jsonpath={..containerID}')
  prints "MySQL rejects a setting (unknown variable 'max_conections=40'" new --setting max_conections=40
  new --setting max_conections-
  equals "$primary" stead get pod shop-0 -o 'jsonpath={..containerID}'
}

check_refused_conversion() {
  prints 'use --replicas 3 or more' new --set replication=group --replicas 2
  prints 'use 1Gi or more' new --set replication=group --memory 512Mi
  sql 'create table heap (n int primary key) engine = memory; create table keyless (n int unique);
    create table suitable (n int not null unique)'
  prints 'but app.heap uses MEMORY, app.keyless has no primary key: alter' new --set replication=group
  new --set replication=async
  sql 'alter table heap engine = InnoDB; alter table keyless add primary key (n)'
}

wait_for_members() {
  eventually equals "$1 $1" root shop-0 \
    'select concat(count(*), " ", sum(member_state = "ONLINE")) from performance_schema.replication_group_members'
  eventually sql 'replace into orders values (0)'
}

open_session() {
  sql 'select "open"; do sleep(900)' --unbuffered > session 2>&1 &
  eventually grep -q open session
}

check_switchover() {
  eventually equals $'shop-1\t134217728' sql 'select @@hostname, @@group_replication_message_cache_size'
  eventually grep -q 'Lost connection' session
}

# Writes more than the message cache holds while a member applies nothing
check_memory() {
  local before clients=() client
  before=$(containers)
  sql 'create table blobs (n int primary key, data longblob)'
  stall shop-2
  sql 'insert into orders values (9); delete from orders where n = 9'
  for client in 1 2 3; do
    sql "$(seq -f "insert into blobs values ($client%02g, repeat(random_bytes(1000), 900));" 60)" &
    clients+=($!)
  done
  for client in "${clients[@]}"; do wait "$client"; done
  sql 'insert into blobs values (1, repeat(random_bytes(1000), 16000))'
  prints 'ERROR 3100' sql 'insert into blobs values (2, repeat(random_bytes(1000), 17000))'
  explains shop-2 'more than 30 s behind'
  resume shop-2
  ready shop-2
  sql 'drop table blobs'
  equals "$before" containers
}

check_no_way_back() {
  prints "could remove the group's primary" new --set replication=async --replicas 1
  prints 'a group cannot return' new --set replication=async --discard-edits
  # shop-2 is down, and misses these changes
  set_keys '"replication-password":"rotated"'
  stead delete secret shop-tls
  new --set replication=group --discard-edits
  wait_for_members 3
}

elect() {
  root "$1" 'select group_replication_set_as_primary(@@server_uuid)'
  eventually equals "$1" sql 'select @@hostname'
}

check_full_outage() {
  # shop-0 misses a write, and then shop-1
  stead cordon -l kubernetes.io/hostname
  stead delete pod shop-0
  eventually sql 'replace into orders values (1)'
  stead delete pod shop-1
  explains shop-2 'waiting for a second member'
  prints 'offline mode' stead exec shop-2 -- bash /scripts/connect.sh app shop-2.shop-pods.default.svc -e 'do 1'
  root shop-2 'insert into app.orders values (2)'
  stead delete pod shop-2
  # A PVC that is being restored keeps its pod from starting
  stead annotate pvc data-shop-2 stead.dev/restoring=default/none
  stead uncordon -l kubernetes.io/hostname
  eventually prints 'waiting for shop-2, which may have the most transactions' stead logs shop-1
  ready shop-0
  ready shop-1
  prints read-only on shop-1 'delete from orders'
  stead annotate pvc data-shop-2 stead.dev/restoring-
  wait_for_members 3
  equals $'shop-2\t0,1,2' sql 'select @@hostname, group_concat(n order by n) from orders'
}

accepts_members() { stead exec shop-2 -- mysql --user=replication --password="$1" -e 'do 1'; }

# A transaction that changes an account would deadlock with a member that joins
check_rotation_while_alone() {
  stead cordon -l kubernetes.io/hostname
  stead delete pod shop-0
  stead delete pod shop-1
  explains shop-2 'waiting for a second member'
  eventually equals 1 root shop-2 'select @@offline_mode'
  gtids=$(root shop-2 'select @@gtid_executed')
  set_keys '"replication-password":"alone"'
  eventually accepts_members alone
  equals "$gtids" root shop-2 'select @@gtid_executed'
  stead uncordon -l kubernetes.io/hostname
  wait_for_members 3
}

check_lost_majority() {
  for pod in shop-0 shop-1; do
    # shellcheck disable=SC2016
    stead exec $pod -- sh -c 'kill -9 "$(cat /run/mysqld/mysqld.pid)"' || true
  done
  eventually prints 'has left the group' stead logs shop-2
  wait_for_members 3
}

copy() { stead new mysql shop-copy --memory 512Mi --set restore-from=shop --apply "$@"; }
copied_orders() { stead connect shop-copy -- -NBe 'select group_concat(n order by n) from orders'; }
delete_copy() { stead delete job,sts,pod,svc,pvc,secret,pdb,netpol,cm -l app.kubernetes.io/instance=shop-copy; }

# Usage: insert_around BEFORE AFTER. Prints a time between two commits.
insert_around() {
  sql "insert into orders values ($1); select date_format(utc_timestamp(6), '%Y-%m-%dT%T.%fZ');
    insert into orders values ($2)"
}

check_copy_of_group() {
  base=$(take_snapshot base shop-1)
  copy --set "restore-snapshot=$base" --set "restore-time=$(insert_around 3 4)"
  equals 0,1,2,3 copied_orders
}

check_recovery_without_snapshot() {
  copy --set "restore-time=$(insert_around 1 2)"
  equals 1 copied_orders
  delete_copy
}

drop_orders() {
  expire_log shop-0
  sql 'insert into orders values (3)'
  take_snapshot base shop-0 > snapshot
  root shop-0 'insert into app.orders values (4); flush binary logs'
  insert_around 5 6 > 'time'
  sql 'drop table orders'
}

check_printed_recovery() {
  command=$(stead restore shop --at "$(< time)" --dry-run | grep '^  stead new ')
  eval "$command"
  equals 1,2,3,4,5 copied_orders
  delete_copy
}

check_recovered_orders() { equals 1,2,3,4,5 sql 'select group_concat(n order by n) from orders'; }

refuses() { prints "$1" copy "${@:2}" && delete_copy; }

check_refused_recoveries() {
  base=--set=restore-snapshot=$(< snapshot)
  refuses 'restore-from shoe is not a MySQL database' --set restore-from=shoe
  refuses 'does not reach back to its creation'
  refuses 'create it again with a time from 2' "$base" --set restore-time=2001-01-01T00:00Z
  refuses 'is outside the possible range' "$base" --set restore-time=2999-01-01T00:00Z
  # After a rollback, other transactions get the GTIDs of this snapshot
  discarded=$(take_snapshot discarded shop-0)
  stead volume rollback sts/shop base --yes
  eventually sql "$(seq -f 'replace into written values (%g);' 50)"
  refuses 'was rolled back' --set "restore-snapshot=$discarded"
  copy "$base"
  equals 1,2,3 copied_orders
}
