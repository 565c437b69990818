#!/bin/bash
# The steps of mysql_import.rs, which use the functions of mysql.sh.
declare app pods
options=(--memory 512Mi)
[ "$app" = mariadb ] || options=(--replicas 3 --set replication=group)

new() { stead new "$app" shop "$@"; }
import() { new --import-from sts/old --apply "${options[@]}" --set plaintext=true; }
primary() { stead get svc shop -o 'jsonpath={.spec.selector.statefulset\.kubernetes\.io/pod-name}'; }

# Usage: equals TEXT COMMAND
equals() {
  output=$("${@:2}") || true
  [ "$output" = "$1" ] || { echo "expected $1, but got $output"; return 1; }
}

# These use the servers' sockets
old() {
  stead exec -i old-0 -- env MYSQL_PWD=swordfish "$app" -uroot --default-character-set=utf8mb4 -NB ${1:+-e "$1"}
}
inside() {
  local user=root
  [ "$app" = mysql ] || user=mysql
  stead exec "$(primary)" -- "$app" --user=$user --unbuffered -NBe "$1"
}

# Usage: login HOST USER PASSWORD STATEMENTS [ARGUMENTS]
login() { stead exec client -- env MYSQL_PWD="$3" "$app" --host="$1" --user="$2" --unbuffered -NBe "${@:4}"; }

# Usage: create_source IMAGE, with SQL in stdin. The probe logs in as root, so a locked account would fail it.
create_source() {
  stead apply -f - <<< "
apiVersion: v1
kind: Service
metadata: {name: old}
spec: {selector: {app: old}, ports: [{port: 3306}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: old}
spec:
  serviceName: old
  selector: {matchLabels: {app: old}}
  template:
    metadata: {labels: {app: old}}
    spec:
      containers:
      - name: server
        image: $1
        args: [--event-scheduler=ON, --default-time-zone=+02:00, --sql-mode=NO_ENGINE_SUBSTITUTION,
          --lower-case-table-names=1, --character-set-server=utf8mb4, --collation-server=utf8mb4_unicode_ci]
        env:
        - {name: MYSQL_ROOT_PASSWORD, value: swordfish}
        - {name: MYSQL_USER, value: clerk}
        - {name: MYSQL_PASSWORD, value: till}
        - {name: MYSQL_DATABASE, value: store}
        - {name: ${app^^}_INITDB_SKIP_TZINFO, value: 'yes'}
        readinessProbe:
          exec: {command: [env, MYSQL_PWD=swordfish, $app, -uroot, -h127.0.0.1, -e, DO 1]}
          periodSeconds: 2
          timeoutSeconds: 10
        volumeMounts: [{name: data, mountPath: /var/lib/mysql}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}"
  stead run client --image="$1" --command -- sh -c 'trap exit TERM; sleep infinity & wait' < /dev/null
  stead wait --for=condition=Ready pod/client --timeout=5m < /dev/null
  wait_for_source < /dev/null
  old
  equals 42 old 'select answer from store.answers'
  old "create user app identified by 'unknown to stead'"
  [ "$app" = mariadb ] || old "alter user app identified with mysql_native_password by 'unknown to stead'"
}

wait_for_source() { stead wait --for=create pod/old-0 && stead wait --for=condition=Ready pod/old-0 --timeout=5m; }
restart_source() { stead delete pod old-0 && wait_for_source; }
source_state() { old 'show databases; select user, host from mysql.user order by 1, 2; select @@read_only'; }

# Usage: also_printed TEXTS. Checks the output of the last `prints`.
also_printed() {
  local all=$output text
  for text; do prints "$text" echo "$all"; done
}

check_refused_objects() {
  old 'create table store.heap (n int primary key) engine = MyISAM; create table store.keyless (n int);
    create view store.broken as select n from store.heap; alter table store.heap change n m int;
    create user visitor@"laptop.example"'
  prints 'cannot be replicated (store.heap)' new --import-from sts/old --apply "${options[@]}" \
    --setting lower_case_table_names=0
  also_printed 'primary key, which replication needs (store.keyless)' 'do not work (store.broken)' \
    "('visitor'@'laptop.example')" 'use --setting lower_case_table_names=1'
  old 'drop table store.heap, store.keyless; drop view store.broken; drop user visitor@"laptop.example"'
}

check_refused_mysql() {
  old 'create user replication; alter user former identified by "second" retain current password;
    install plugin mysql_no_login soname "mysql_no_login.so"; create user ghost identified with mysql_no_login;
    create definer = root@"10.1.1.1" procedure store.orphan() do 1;
    create table store.digits (n int primary key, amount json) select 1 n, json_array(12345678901234567.891) amount'
  prints "uses itself ('replication'@'%')" import
  also_printed "two passwords ('former'@'%')" "'ghost'@'%' uses mysql_no_login" 'not copied (root@10.1.1.1)' \
    'would change (store.digits.amount)'
  old 'drop user replication, ghost; alter user former identified by "former"; alter user former discard old password;
    drop procedure store.orphan; drop table store.digits'
}

check_refused_mariadb() {
  old 'create sequence store.cached; create table store.history (n int primary key) with system versioning;
    install soname "auth_ed25519"; create user ghost identified via ed25519 using password("x")'
  open_session stead exec old-0 -- env MYSQL_PWD=swordfish mariadb store --unbuffered -NBe "$idle"
  prints 'Galera rejects (store.cached)' import
  also_printed 'cannot copy (store.history)' "'ghost'@'%' uses ed25519" 'root@localhost cannot be blocked'
  old "kill $(< session); drop sequence store.cached; drop table store.history; drop user ghost"
}

check_refused_roles() {
  STEAD_IMPORT_PASSWORD=wrong prints 'set STEAD_IMPORT_PASSWORD' import
  prints 'cannot block the other accounts' new --import-from mysql://clerk:till@old --apply
  old 'set global read_only = on'
  prints 'is read-only' import
  old 'set global read_only = off; change master to master_host = "127.0.0.1", master_port = 1, master_user = "none";
    start slave'
  prints 'is a replica' import
  old 'stop slave; reset slave all'
}

# Usage: open_session COMMAND. The command runs `idle`, so the file `session` gets its ID.
idle='select connection_id(); do sleep(900)'
open_session() {
  rm -f session
  "$@" > session 2> /dev/null &
  eventually test -s session
}

check_refusals() {
  local plaintext=--skip-ssl
  source_state > before
  check_refused_objects
  "check_refused_$app"
  check_refused_roles
  [ "$app" = mariadb ] || plaintext=--ssl-mode=DISABLED
  open_session login old root swordfish "$idle" $plaintext
  prints 'would reject them' new --import-from sts/old --apply
  old "kill $(< session)"
  prints NotFound stead get sts shop
  equals "$(< before)" source_state
}

check_target_is_closed() {
  prints 'Access denied' login shop clerk till 'do 1'
  prints 'Access denied' login shop root swordfish 'do 1'
  prints 'denied' login shop analyst "it's secret" 'do 1'
}

check_first_copy() {
  import
  check_target_is_closed
  prints 'needs an open database' new --database blog --apply
  equals 0 inside 'select count(*) from store.audit where what like "shop-%"'
}

check_refused_finish() {
  old 'alter table store.audit add note text'
  old 'xa start "open"; insert into store.parents values (-1, ""); xa end "open"; xa prepare "open"'
  prints 'has prepared XA transactions' new --finish-import
  also_printed 'the schema has changed'
  equals note inside 'select column_name from information_schema.columns where column_name = "note"'
  login old root swordfish 'xa rollback "open"'
  check_target_is_closed
}

# Kills the command and both servers while the source is closed
interrupt_finish() {
  local command
  inside 'lock tables store.written write; select "locked"; do sleep(900)' > lock 2>&1 &
  eventually grep -qs locked lock
  stead new "$app" shop --finish-import > finish 2>&1 &
  command=$!
  eventually grep -qs comparing finish
  kill -KILL $command
  inside shutdown || true
  restart_source
  prints 'is locked' login old root swordfish 'do 1'
  stead rollout status sts/shop --timeout=10m
  eventually prints 'Access denied' login shop clerk till 'do 1'
  rm lock finish
}

check_cancel() {
  new --cancel-import
  equals "$(< before)" source_state
  equals ON login old clerk till 'select @@event_scheduler'
  prints 'is locked' login old former former 'do 1'
  equals 0 sql 'select count(*) from information_schema.tables where table_schema = "store"'
}

# A source that has lost its volume has no record either
check_lost_record() {
  import
  old 'drop database stead_import'
  prints 'has no record of this import' new --finish-import
  equals 900 inside 'select count(*) from store.parents'
  new --cancel-import
  equals "$(< before)" source_state
}

check_occupied_target() {
  sql 'create table precious (n int primary key)'
  prints 'is not empty (store.precious)' import
  sql 'drop table precious'
}

change_source() {
  old "update store.parents set filler = 'changed' where id = 7; alter user analyst identified by 'rotated'"
  [ "$app" = mysql ] || old 'do nextval(store.tickets)'
}

# The numbers arrive after the first check, so the switch finds them
accept_rounded_json() {
  [ "$app" = mysql ] || return 0
  old 'create table store.digits (n int primary key, amount json) select 1 n, json_array(12345678901234567.891) amount'
  prints 'would change (store.digits.amount)' new --finish-import
  new --set import-json=rounded --apply
  eventually stead exec "$(primary)" -- test -e /scripts/rounds-json
}

check_source_is_retired() {
  restart_source
  equals shop stead get sts old -o 'jsonpath={.metadata.annotations.import\.stead\.dev/replaced-by}'
  if old 'delete from store.written'; then return 1; fi
  [ "$app" = mysql ] || equals 0 old 'select count(*) from mysql.event where status = "ENABLED"'
  prints 'is locked' login old root swordfish 'do 1'
  prints 'is locked' login old clerk till 'do 1'
  new --cancel-import && return 1
  prints 'has already been imported into default/shop' stead new "$app" other --import-from sts/old --apply
  # The writer continues in the new database, with the same password
  stead patch svc old -p '{"spec": {"selector": {"app": null, "statefulset.kubernetes.io/pod-name": "'"$(primary)"'"}}}'
}

check_rows() {
  local pod expected query='set time_zone = "+00:00";
    select id, single + 0e0, wide, exact, padded, hex(bits), choice, choices, day, moment, span, era, hex(words),
      hex(wide_text), md5(bytes), json_extract(document, "$.price") + 0e0, st_astext(place), twice, hidden
      from store.kinds;
    select sum(crc32(filler)) from store.parents; select count(*) from store.audit where what = "child";
    select @@global.sql_mode, @@global.time_zone, @@collation_server, @@lower_case_table_names'
  expected=$(old "$query")
  for pod in $pods; do eventually equals "$expected" on "$pod" "$query"; done
  # In this collation, ü equals ue
  equals 1 login shop root swordfish "select count(*) from \`odd name\`.\`a\"b'c\\d\` where \`c\`\`d\` = 'Mueller'"
  [ "$(sql 'insert into kinds (single) values (1); select last_insert_id()')" -gt 90 ]
  [ "$app" = mariadb ] || equals '[1.234567890123457e16]' sql 'select amount from digits'
  [ "$app" = mysql ] || equals 4 sql 'select nextval(tickets)'
}

check_accounts() {
  equals clerk@% login shop clerk till 'select current_user()'
  equals mysql@% login shop mysql 'not internal' 'select current_user()'
  equals app@% login shop app 'unknown to stead' 'select current_user()'
  equals $'900\t7' login shop analyst rotated 'select count(*), @@max_user_connections from store.parents'
  prints 'DELETE command denied' login shop analyst rotated 'delete from store.children'
  prints 'is locked' login shop former former 'do 1'
  equals '' inside 'show databases like "stead%"'
}

check_programs() {
  equals 1 sql 'insert into children values (2, 1); select count(*) from audit where what = "child"'
  equals 42 sql 'select distinct answer from answers'
  prints 'foreign key constraint fails' sql 'insert into children values (3, -5)'
  eventually equals 1 sql 'select count(*) > 0 from audit where what like "shop-%"'
  equals DISABLED sql 'select status from information_schema.events where event_name = "paused"'
}
