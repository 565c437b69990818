#!/bin/bash
# Publishes that this volume is new until it has been in a cluster. In the first pod, it then applies the Secret
# shellcheck disable=SC2154
. /scripts/common.sh
mkfifo "$run/nap"
nap() { read -rt "$1" <> "$run/nap"; }

if [ ! -e "$volume/joined" ]; then
  # The file has the pod's name, because a DNS record can be stale
  mkdir "$run/public" && cd "$run/public" && echo 'never joined' > "$HOSTNAME" || exit
  openssl s_server -quiet -WWW -accept 9089 -cert "$run/tls.pem" < /dev/null > /dev/null 2>&1 &
  until is_open 9091; do nap 1; done
  kill $!
  until touch "$volume/joined" && sync "$volume"; do nap 1; done
fi

[ "$id" = 0 ] || exit 0
version=none
while :; do
  if [ ! /credentials/..data -ef "$version" ] && is_open 9091; then
    version=$(readlink -f /credentials/..data)
    bash /scripts/users.sh "$version" || { version=none; nap 10; }
  fi
  nap 1
done
