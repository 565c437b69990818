#!/bin/sh
set -eu
umask 077
cd /run/mongodb

# mongod rejects a key file that its group can read, as in a Secret volume. The namespace is part of the key, so that
# a copy in another namespace cannot join the original.
if [ ! -s key ]; then
  echo "$NAMESPACE" | cat - /credentials/member-key | sha256sum | cut -c 1-64 > key
fi

if [ ! -e /data/db/WiredTiger ]; then
  echo "The volume is empty: waiting for a primary, or for all other members"
  trap exit TERM
  touch waiting  # Deleted by the agent
  while [ -e waiting ]; do sleep 0.5; done
fi

cat /tls/tls.key /tls/tls.crt > tls.pem
exec mongod "$@"
