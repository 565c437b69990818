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
  # After `stead scale`, a cluster can be running without its initial members
  ! timeout 3 nc "$NAME" 2379 < /dev/null > /dev/null 2>&1
}

state=existing urls=${peer_url:?}
while [ ! -d "$ETCD_DATA_DIR/member/wal" ]; do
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
exec etcd --name "$pod" --initial-advertise-peer-urls "$peer_url" --initial-cluster-state "$state" \
  --initial-cluster "$(echo "$urls" | sed 's|https://\([^.]*\).*|\1=&|' | paste -sd ,)" \
  --advertise-client-urls "https://$pod.$NAME-pods.$NAMESPACE.svc:2379" "$@"
