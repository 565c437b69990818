#!/bin/sh
# The client for `stead connect`. etcdctl has no interactive mode
set -eu
if [ "$1" = admin ]; then user=root key=admin-password; else user=$(cat /credentials/username) key=password; fi
export ETCDCTL_ENDPOINTS="https://$2:2379" ETCDCTL_CACERT=/tls/ca.crt ETCDCTL_USER="$user"
shift 2
[ $# -gt 0 ] || set -- member list -w table
ETCDCTL_PASSWORD=$(cat "/credentials/$key") exec etcdctl --dial-timeout 10s "$@"
