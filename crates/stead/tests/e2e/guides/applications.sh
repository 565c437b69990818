#!/bin/bash
# The steps of applications.rs, for the engine `app`. The scripts in single quotes run in a pod.
# shellcheck disable=SC2016
declare app
if [ "$app" = postgres ]; then
  query=(-qAt -v ON_ERROR_STOP=1 -c) nap='select pg_sleep(600)' read_port=5433
else
  query=(-NB -e) nap='select sleep(600)' read_port=3307
fi

eventually() {
  local deadline=$((SECONDS + 180))
  until "$@"; do
    ((SECONDS < deadline)) || { echo "timed out: $*"; return 1; }
    sleep 0.5
  done
}

# Usage: prints PATTERN COMMAND. The command must succeed, and its whole output must match.
prints() {
  local output
  output=$("${@:2}" 2>&1) && [[ $output =~ ^($1)$ ]] && return
  echo "${*:2} printed: $output"
  return 1
}

# Usage: fails PATTERN COMMAND
fails() {
  local output
  ! output=$("${@:2}" 2>&1) && [[ $output =~ $1 ]] && return
  echo "${*:2} did not fail with $1: $output"
  return 1
}

new() { stead new "$app" shop "$@"; }
key() { stead get secret "$1" -o "jsonpath={.data.$2}" "${@:3}" | base64 -d; }

# Usage: sql USER|admin STATEMENT [DATABASE [CLIENT_ARGUMENTS]]
sql() {
  local role=--user=$1 database=--database
  [ "$1" != admin ] || role=--admin
  [ "$app" != postgres ] || database=--dbname
  stead connect "${server:-shop}" "$role" -- "${query[@]}" "$2" ${3:+"$database=$3"} "${@:4}"
}

# Usage: login USER PASSWORD DATABASE STATEMENT. Needs no user of the Secret.
login() {
  if [ "$app" = postgres ]; then
    sql app "$4" "dbname=$3 user=$1 password='$2'"
  else
    sql app "$4" "$3" --user="$1" --password="$2" 2> >(grep -v 'Using a password' >&2)
  fi
}

create_server() {
  stead create namespace reports
  stead create namespace other
  new "$@" --apply
  stead get pods -l app.kubernetes.io/component=database -o 'jsonpath={..uid}' > pod-uids
  sql app 'create table orders (id int primary key); insert into orders values (1)'
  sql admin 'create database legacy'
  sql admin 'create table notes (id int primary key); insert into notes values (7)' legacy
  if [ "$app" = postgres ]; then
    sql admin "create role manual login password 'manual'; grant select on notes to manual" legacy
    sql admin 'grant create on schema public to public' app
  else
    sql admin "create user 'manual' identified by 'manual'; grant select on legacy.* to 'manual'"
  fi
}

check_isolation() {
  prints "$(< pod-uids)" stead get pods -l app.kubernetes.io/component=database -o 'jsonpath={..uid}'
  sql blog 'insert into posts values (5)'
  sql app 'create table later (id int primary key); insert into later values (2)'
  prints $'1\n2' sql analytics 'select id from orders union all select id from later'
  local writable='' database
  [ "$app" != postgres ] || writable='set transaction read write;'
  fails denied sql analytics "$writable insert into orders values (3)"
  fails denied sql analytics "$writable create table own (id int primary key)"
  sql admin 'create database newer'
  for database in app legacy newer; do eventually fails denied sql blog 'select 1' $database; done
  fails denied sql analytics 'select 1' blog
  fails denied sql app 'select 1' blog
  prints 7 login manual manual legacy 'select id from notes'

  new --user legacy_writer --database legacy --apply
  prints 8 sql legacy_writer 'insert into notes values (8); select max(id) from notes'
  prints legacy key shop-legacy-writer database
  fails denied sql legacy_writer 'select 1' app
}

check_refusals() {
  local before flag
  stead create secret generic shop-taken
  stead create secret generic shop-guest -n other
  before=$(stead get secret/shop-credentials networkpolicy/shop -o yaml)
  fails 'manual exists already' new --user manual --apply
  fails 'typo does not exist' new --user reader --read-only --database typo --apply
  fails 'has no database typo' new --drop-database typo --apply
  fails 'belongs to another application' new --user taken --apply
  fails 'belongs to another application' new --user guest --for-namespace other --apply
  fails 'does not exist; create it first' new --user guest --for-namespace missing --apply
  fails 'needs a user' new --database blog --read-only --apply
  fails 'needs a user' new --for-namespace other --apply
  fails 'add --apply' new --drop-database blog
  for flag in database user remove-database remove-user drop-database; do
    fails 'deletes the whole server' new "--$flag" blog --delete-data
    fails 'deletes the whole server' new "--$flag" blog --delete
  done
  fails 'use one of app, analytics, blog' stead connect shop --user nobody
  [ "$(stead get secret/shop-credentials networkpolicy/shop -o yaml)" = "$before" ]
  prints 7 login manual manual legacy 'select min(id) from notes'
}

check_namespace_user() {
  stead user add ann --role admin -n default > ann.kubeconfig
  fails 'may not create Secrets there' new --kubeconfig ann.kubeconfig --database blog --for-namespace other --apply
  # A namespace that an administrator has named does not get in her way
  new --kubeconfig ann.kubeconfig --user editor --database blog --apply
  sql editor 'alter table posts add title text; create table drafts (id int primary key)'
  sql blog 'drop table drafts'
  fails denied sql editor 'select 1' app
}

# Starts a pod in each of two namespaces. Only the first has the Secret.
start_clients() {
  local namespace image
  image=$(stead get pod shop-0 -o 'jsonpath={.spec.containers[0].image}')
  for namespace in reports other; do
    stead apply -n $namespace -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {name: client, image: "$image", command: [sleep, infinity], volumeMounts: [{name: login, mountPath: /database}]}
  volumes:
  - {name: login, secret: {secretName: shop-analytics, optional: true}}
END
    stead wait -n $namespace --for=condition=Ready pod/client --timeout=3m
  done
}

# Runs a query in the namespace `reports`, with only the values of its Secret
report() {
  local client='psql "$(< url)?sslmode=verify-full&sslrootcert=ca.crt" -Atc "$0"' verify=--ssl-mode=VERIFY_IDENTITY
  [ "$app" != mariadb ] || verify=--ssl-verify-server-cert
  [ "$app" = postgres ] || client="MYSQL_PWD=\$(< password) $app $verify --ssl-ca=ca.crt"' -h "$(< host)" \
    -u "$(< username)" -NB -e "$0" "$(< database)"'
  stead exec -n reports client -- bash -c "cd /database; $client" "$1"
}

reaches() { stead exec -n "$1" client -- timeout 3 bash -c ": < /dev/tcp/shop.default.svc/$(key shop-app port)"; }

check_clients() {
  eventually prints 1 report 'select id from orders'
  reaches reports
  fails 'No route to host' reaches other
  # The Secret follows the CA, and returns to its values after an edit
  stead patch secret shop-analytics -n reports -p '{"stringData": {"ca.crt": "outdated"}}'
  eventually prints '-----BEGIN.*' key shop-analytics 'ca\.crt' -n reports
}

check_postgres_owners() {
  fails denied sql analytics 'select * from pg_authid'
  sql app 'create schema extra; create table extra.items as select 3 id; revoke select on later from analytics'
  prints 3 sql analytics 'table extra.items'
  sql admin "create role newcomer login password 'newcomer'"
  eventually login newcomer newcomer app 'create table theirs as select 4 id'
  eventually prints 4 sql analytics 'table theirs'
  fails denied sql analytics 'table later'

  new --user worker --apply
  prints app sql worker 'select current_user'
  fails denied sql worker 'select 1' legacy
  sql admin 'alter database legacy owner to manual'
  new --user second_writer --database legacy --apply
  sql second_writer 'create table added as select 9 id'
  prints 9 login manual manual legacy 'table added'
  fails 'must be owner' sql legacy_writer 'drop table notes'
  fails 'need the database postgres' new --drop-database postgres --apply
}

check_owner_password() {
  sql worker "alter role app password 'stolen'"
  eventually fails 'authentication failed' login app stolen app 'select 1'
  prints 1 sql app 'select 1'
}

check_reader_cannot_write() {
  local writable='set transaction read write;'
  sql app "select lo_from_bytea(4242, 'large');
    create function bump() returns int security definer language sql as 'insert into later values (3) returning id'"
  sql admin "create role visitors; grant visitors to manual" app
  sql admin "select lo_from_bytea(4243, 'old')" legacy
  new --user auditor --read-only --apply
  prints large sql auditor "select encode(lo_get(4242), 'escape')"
  for call in 'bump()' 'lo_create(0)' 'lo_creat(-1)' "lo_from_bytea(0, '')"; do
    fails 'permission denied for function' sql auditor "$writable select $call"
  done
  fails denied sql auditor "$writable select lo_put(4242, 0, 'x')"
  prints 3 login manual manual app 'set role visitors; select bump()'
  prints 1 sql worker 'select lo_unlink(lo_create(0))'
  prints old sql legacy_writer "select encode(lo_get(4243), 'escape')"
}

check_recreated_namespace() {
  stead create namespace team
  new --user auditor --for-namespace team --apply
  eventually prints auditor key shop-auditor username -n team
  stead delete namespace team
  stead create namespace team
  new --apply
  eventually prints '.*team was recreated.*' stead get events
  prints '' key shop-auditor password -n team
  new --user auditor --for-namespace team --apply
  eventually prints auditor key shop-auditor username -n team
}

# The application and four further users can each hold their limit
check_connection_reserve() {
  local pod
  for pod in shop-0 shop-1; do
    eventually prints 30 sql admin 'select @@max_connections - 5 * @@global.max_user_connections' app \
      --host $pod.shop-pods.default.svc
  done
}

check_pooler() {
  local pooler=(--host shop-pooler.default.svc --port 6432)
  prints 5 sql blog 'select id from posts' blog "${pooler[@]}"
  fails denied sql blog 'select 1' app "${pooler[@]}"
}

# Usage: check_copy FLAGS
check_copy() {
  stead new "$app" copy --replicas 1 --memory 512Mi --set restore-from=shop "$@" --apply
  server=copy fails 'denied|failed|locked' login blog "$(key shop-blog password)" blog 'select 1'
  fails 'cannot change' stead new "$app" copy --user analytics --apply
  stead new "$app" copy --database blog --apply
  server=copy prints 5 sql blog 'select id from posts'
  stead new "$app" copy --delete-data
}

# A session of a further user must not keep writing to the former writer
check_new_writer() {
  local selector='statefulset.kubernetes.io/pod-name' next=shop-1 session
  [[ $(stead get service shop -o jsonpath='{.spec.selector}') != *$next* ]] || next=shop-2
  fails 'Lost connection|unexpected eof' sql blog "$nap" &
  session=$!
  eventually prints 1 sql admin "select count(*) from information_schema.processlist where info = '$nap'"
  stead patch service shop -p "{\"spec\": {\"selector\": {\"$selector\": \"$next\"}}}"
  wait $session
}

check_new_password() {
  eventually prints 'NEW PASSWORD' stead exec -n reports client -- cat /database/password
  eventually prints 1 report 'select id from orders'
  prints '.*://analytics:NEW%20PASSWORD@shop.default.svc:[0-9]+/app\?.*' stead connect shop --user analytics --url
}

check_exposed_reads() {
  new --expose --expose-reads --apply
  eventually prints ".*@[.0-9]+:$read_port/app.*" stead connect shop --user analytics --read --url
  local address
  address=$(stead connect shop --read --url | sed -E 's/.*@([.0-9]+):.*/\1/')
  eventually timeout 3 bash -c ": < /dev/tcp/$address/$read_port"
  new --expose=none --apply
  prints ClusterIP stead get service shop-read-external -o 'jsonpath={.spec.type}'
}

take_snapshot() {
  key shop-blog password > blog-password
  new > before-removal.yaml
  stead volume snapshot sts/shop --name before-removal
}

# Usage: count_sessions POD
count_sessions() {
  local sessions="information_schema.processlist where info = '$nap'"
  [ "$app" != postgres ] || sessions="pg_stat_activity where query = '$nap'"
  sql admin "select count(*) from $sessions" app --host "$1.shop-pods.default.svc"
}

open_sessions() {
  local pod
  for pod in shop-0 shop-1; do
    eventually sql analytics 'select 1' app --host $pod.shop-pods.default.svc
    sql analytics "$nap" app --host $pod.shop-pods.default.svc &> /dev/null &
    eventually prints 1 count_sessions $pod
  done
}

check_locked_out() {
  fails 'denied|failed|locked' login analytics 'NEW PASSWORD' app 'select 1'
  fails 'denied|failed|locked' login blog "$(< blog-password)" blog 'select 1'
  fails 'not found' stead get secret shop-blog
  fails 'not found' stead get secret shop-analytics -n reports
  fails 'No route to host' reaches reports
}

check_removal() {
  eventually prints 0 count_sessions shop-0
  eventually prints 0 count_sessions shop-1
  check_locked_out
  fails 'invalid --user' sql editor 'select 1'
  prints 5 sql admin 'select id from posts' blog
  fails outdated stead apply --dry-run=server -f before-removal.yaml
}

# Tries the login of a removed user on both servers, and logs the results
start_prober() {
  local url
  url="postgresql://blog:$(< blog-password)@shop-\$n.shop-pods/blog?connect_timeout=2"
  stead run prober --image="$(stead get pod shop-0 -o 'jsonpath={.spec.containers[0].image}')" --command -- bash -c \
    "trap exit TERM; while sleep 0.1; do n=\$((1 - n)); psql \"$url\" -Atc \"select 'admitted'\"; done"
  eventually prints '.*authentication failed.*' stead logs prober
}

check_restore() {
  new --database wiki --apply
  [ "$app" != postgres ] || start_prober
  stead restore shop --from before-removal --yes
  eventually prints 1 sql wiki 'select 1'
  if [ "$app" = postgres ]; then
    stead rollout status sts/shop
    stead logs prober > attempts
    stead delete pod prober
    if grep admitted attempts; then return 1; fi
  fi
  check_locked_out
  new --database blog --apply
  prints 5 sql blog 'select id from posts'
  fails 'denied|failed' login blog "$(< blog-password)" blog 'select 1'
}

check_drop() {
  prints '.*shop-[0-9]{8}-.*' stead get groupsnapshots
  fails 'does not exist|Unknown database' sql admin 'select 1' blog
  prints 1 sql app 'select id from orders'
  new --database blog --apply
  sql blog 'create table posts (id int primary key)'
  local snapshots
  snapshots=$(stead get groupsnapshots -o name)
  new --drop-database blog --no-snapshot --apply
  prints "$snapshots" stead get groupsnapshots -o name
}

is_explained() {
  [[ $(stead why sts/shop) == *'cannot apply the user manual'*'exists already'*'--remove-user manual --apply'* ]]
}

# A manifest has no check beforehand, and still does not take over a user
check_manifest() {
  new --user manual > first.yaml
  new --from first.yaml --user visitor --read-only --for-namespace reports > second.yaml
  stead apply -f second.yaml
  eventually prints 1 sql visitor 'select id from orders'
  eventually prints visitor key shop-visitor username -n reports
  prints 7 login manual manual legacy 'select min(id) from notes'
  eventually is_explained
  new --remove-user manual --apply
  eventually fails '' is_explained
  prints 7 login manual manual legacy 'select min(id) from notes'
}

check_deletion() {
  new --delete
  new --apply
  eventually prints 1 sql visitor 'select id from orders'
  prints "$(key shop-visitor password)" key shop-visitor password -n reports
  new --delete-data
  fails 'not found' stead get secret shop-visitor -n reports
  stead get secret shop-guest -n other
}
