#!/bin/sh
# Starts etcd. With an empty volume, it joins the existing cluster, or creates one if no member has ever been in one
set -eu
. /scripts/common.sh
trap 'exit 1' TERM
founders() { seq 0 $(($(cat /scripts/replicas) - 1)) | sed "s/^/$NAME-/"; }
is_new_cluster() {
  founders | grep -qx "${pod:?}" || return 1
  for founder in $(founders); do
    [ "$(timeout 5 wget -qO - "http://$founder.$NAME-pods:2382/state" 2> /dev/null)" = new ] || return 1
  done
  # After `kubectl scale`, a cluster can be running without its initial members
  ! timeout 3 nc "$NAME" 2379 < /dev/null > /dev/null 2>&1
}
has_wal() { ls "$ETCD_DATA_DIR"/member/wal/*.wal > /dev/null 2>&1; }
set_aside() {
  rm -f /var/lib/etcd/configured
  [ -e "$ETCD_DATA_DIR/member" ] || return 0
  rm -rf /var/lib/etcd/previous
  mv "$ETCD_DATA_DIR" /var/lib/etcd/previous
  echo "moved the old data to /var/lib/etcd/previous"
}
# A rollout can begin during a scale-down, but the quorum needs this member until the two surplus ones are removed
# shellcheck disable=SC2317,SC2329
wait_for_scale_down() {
  first=$(cat /scripts/replicas)
  for _ in $(seq 60); do
    is_running "$NAME-$first" || is_running "$NAME-$((first + 1))" || break
    sleep 1
  done
}

state=existing urls=${peer_url:?}
until has_wal; do
  if is_new_cluster; then
    state=new urls=$(founders | sed "s|.*|https://&.$NAME-pods:2380|")
    break
  elif ! load_members; then
    echo "waiting: no cluster has a leader, and not all initial members have reported an empty volume"
    echo "${members:-}" | tail -n 1
  elif [ "$(own 2)" = unstarted ]; then
    urls=$(echo "$members" | grep -o 'https://[^,]*:2380')
    break
  elif [ "$(own 2)" = started ]; then  # A member that lost its data must rejoin with a new ID
    admin "$NAME" member remove "$(own 1)" && continue
  else  # A learner does not count towards the quorum. etcd admits one at a time
    admin "$NAME" member add "$pod" --learner --peer-urls "$peer_url" && continue
  fi
  sleep 1
done
has_wal || set_aside  # etcd would combine the remains of its old data with the new log

# Copies the log, and keeps everything from the first fatal message on
log=/run/etcd/log fatal=/run/etcd/fatal
[ -p $log ] || mkfifo $log
: > $fatal
awk -v file=$fatal '{ print; fflush() }
  /"level":"(fatal|panic)"|^(panic|fatal error): |^flag provided|^invalid .*value|verify(ing)? flags/ { failed = 1 }
  failed { print > file }' < $log >&2 &
etcd --name "$pod" --initial-advertise-peer-urls "$peer_url" --initial-cluster-state "$state" \
  --initial-cluster "$(echo "$urls" | sed 's|https://\([^.]*\).*|\1=&|' | paste -sd ,)" \
  --advertise-client-urls "https://$pod.$NAME-pods.$NAMESPACE.svc:2379" "$@" 2> $log &
pid=$! status=0
trap 'is_surplus "$pod" || wait_for_scale_down; kill $pid; wait; exit 0' TERM
wait $pid || status=$?
trap 'exit 1' TERM
wait
[ $status -lt 128 ] || exit $status

report() { echo "$*" | tee /dev/termination-log; }
if grep -qE '^flag provided|^invalid .*value|verify(ing)? flags|etcdmain\.\(\*config\)\.parse' $fatal; then
  report "etcd rejects a setting ($(head -n 1 $fatal)): correct it, or remove it with --setting KEY-"
  exit 78
elif load_members && [ -z "$(own 1)" ]; then
  report "this member was removed from the cluster, and restarts to join as a new one"
  set_aside
elif grep -qE 'bbolt|(wal|walpb|snap|proto): |WAL|snapshot|database|raft log corrupted|unexpected EOF' $fatal &&
  ! grep -qE 'no space left|quota exceeded|permission denied|too many open files' $fatal; then
  # The removal succeeds only if the other members have a quorum, and thus every acknowledged write
  if [ -n "$(own 1)" ] && admin "$NAME" member remove "$(own 1)"; then
    report "the data directory is damaged, so this member restarts to join as a new one"
    set_aside
  else
    report "the data directory is damaged, and there is no quorum to copy from:" \
      "start the other members, or restore a backup"
  fi
fi
exit $status
