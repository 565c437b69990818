#!/bin/sh
# The test in the arm64 virtual machine. The command `stead` uses the local instance, and `x86` the host's.
set -eu

x86() { stead --kubeconfig x86.kubeconfig "$@"; }
step() { echo "-- $(cut -d . -f 1 /proc/uptime) s: $*"; }
expect() {
    [ "$2" != "$1" ] || return 0
    echo "FAILED: expected '$1', got '$2'"
    exit 1
}
# Runs the query $3 in the pod $2 of the instance $1, against postgres-0.
sql() { "$1" exec "$2" -- env PGPASSWORD=swordfish psql -h postgres-0.database -U postgres -qAtc "$3"; }
expect_rows() { expect 50005000 "$(sql "$1" "$2" 'select sum(n) from numbers')"; }
# The example has no readiness probe.
await_postgres() {
    "$1" rollout status statefulset/postgres --timeout=10m
    for pod in postgres-0 postgres-1 postgres-2; do
        "$1" exec postgres-1 -- timeout 900 sh -c "until pg_isready -q -U postgres -h $pod.database; do sleep 5; done"
    done
}

step "install on $(uname -rm)"
expect "$PAGE_KIB" "$(awk '/^KernelPageSize/ { print $2; exit }' /proc/self/smaps)"
sh install.sh .
stead up --detach
stead image import image.tar

step "run the PostgreSQL example"
stead apply -f postgres
await_postgres stead
sql stead postgres-1 'create table numbers as select generate_series(1, 10000) n'
expect_rows stead postgres-2

step "back up, drop the table and restore"
STEAD_BACKUP_PASSWORD=trial stead backup create --init -n default /backups
sql stead postgres-1 'drop table numbers'
stead backup restore --only sts/postgres --yes
await_postgres stead
expect_rows stead postgres-2

step "move to x86-64"
x86 apply -f postgres/fast-ssd.yaml
stead move sts/postgres --to x86.kubeconfig --yes
await_postgres x86
expect x86_64 "$(x86 exec postgres-0 -- uname -m)"
expect_rows x86 postgres-2
stead down --purge --yes

step "join the x86-64 server"
$(x86 node token --worker) --detach
x86 apply -f - <<'END'
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  nodeSelector: {kubernetes.io/arch: arm64}
  terminationGracePeriodSeconds: 0
  containers: [{name: client, image: "localhost/client:1", command: [sleep, infinity]}]
END
# The server has an x86-64 image of that name, which this node must not copy.
x86 wait pod/client --timeout=5m --for 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=ImagePullBackOff'
stead image import image.tar --name localhost/client:1
x86 wait pod/client --timeout=10m --for condition=Ready
expect aarch64 "$(x86 exec client -- uname -m)"
expect_rows x86 client
x86 delete pod client
step finished
