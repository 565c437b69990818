#!/bin/sh
# The Service records the last primary (in its selector) and the election epoch (in an annotation)
account=/var/run/secrets/kubernetes.io/serviceaccount
request() {
  echo "Authorization: Bearer $(cat $account/token)" | curl -sf --max-time 5 --cacert $account/ca.crt -H @- "$@" \
    "https://kubernetes.default.svc/api/v1/namespaces/$NAMESPACE/services/$NAME"
}
load() { service=$(request -X GET); }
field() { printf '%s\n' "$service" | sed -n "s|.*\"$1\": *\"\([^\"]*\)\".*|\1|p"; }
