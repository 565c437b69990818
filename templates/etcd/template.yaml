description: etcd with authentication
replicas: {default: 3, min: 1, max: 7, odd: true}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 256Mi}
credentials: {username: app}
passwords: [password, admin-password]
parameters:
  plaintext:
    description: whether clients in the cluster can connect without TLS, true or false
    default: "false"
    pattern: true|false
  ipv6:
    description: whether --expose also uses IPv6 addresses, true or false
    default: "true"
    existing: "false"
    pattern: true|false
  history:
    description: the time until old revisions are compacted, such as 30m or 24h
    default: 1h
    pattern: "[1-9][0-9]{0,3}[smh]"
  busybox-image:
    description: an image with a statically linked /bin/busybox
    default: busybox:1.37.0-musl
    pattern: "[a-zA-Z0-9_.:/@-]+"
reserved:
  name|initial-(cluster.*|advertise-peer-urls)|discovery.*|force-new-cluster|strict-reconfig-check:
    use --replicas to change the members
  (listen|advertise)-.*-urls: use --expose or --host
  (peer-)?((cert|key|trusted-ca)-file|client-cert-auth|auto-tls)|peer-cert-allowed-.*: use --tls or --host
  (data|wal)-dir|config-file|enable-grpc-gateway|logger|log-(outputs|format)|version|help:
    the template's scripts depend on it
fixes:
- scaling down removes the members from the quorum
- a member with a damaged data directory rejoins with a new copy
- the Raft log in memory follows --memory
- the members report whether they accept writes, so an outage raises an alert
