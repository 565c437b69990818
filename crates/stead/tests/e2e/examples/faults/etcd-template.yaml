# BusyBox must be static, which the offline `latest` is.
new: etcd my-store --memory 256Mi --size 1Gi --set busybox-image=busybox:latest
set: my-store
client: curlimages/curl:8.10.1
secrets: [my-store-credentials, my-store-tls]
functions: |
  request() { host=$1 path=$2; shift 2; curl -sSf -m 5 --cacert /secrets/my-store-tls/ca.crt "$@" "https://$host.default.svc:2379/$path"; }
  login() {
    request "$1" v3/auth/authenticate -d "{\"name\": \"app\", \"password\": \"$(cat /secrets/my-store-credentials/password)\"}" |
      sed -n 's/.*"token": *"\([^"]*\)".*/\1/p' | grep .
  }
  post() {
    [ -n "$token" ] || token=$(login "$1") || return
    request "$1" "v3/$2" -H "Authorization: $token" -d "$3" || { token=; return 1; }
  }
# Keys are padded to nine bytes, so that their base64 forms can be concatenated.
write: |
  post my-store kv/put "{\"key\": \"$(printf '%-9s' "w$n" | base64)\"}"
read: |
  keys=$(post "$member.my-store-pods" kv/range '{"key": "dw==", "range_end": "eA==", "serializable": true}') || exit
  echo "$keys" | grep -o '"key": *"[^"]*' | cut -d '"' -f 4 | base64 -d
isPrimary: request "$member.my-store-pods" metrics | grep -x 'etcd_server_is_leader 1'
ready: login "$member.my-store-pods"
cases:
- {fault: first-start, member: "0", at: '(?i)etcd.version'}
- {fault: lose-volume-stopped}
- {fault: lose-volume, ci: true}
- {fault: kill}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-majority, member: primary, reports: NoQuorum}
# A message that repeats shows that the wait is not transient.
- {fault: lose-two-volumes, stops: '(?s)(waiting: no cluster has a leader.*){8}'}
