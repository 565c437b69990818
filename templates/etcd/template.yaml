description: etcd with authentication
replicas: {default: 3, min: 1, max: 7, odd: true}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 256Mi}
credentials: {username: app}
passwords: [password, admin-password]
parameters:
  history:
    description: the time until old revisions are compacted, such as 30m or 24h
    default: 1h
    pattern: "[1-9][0-9]{0,3}[smh]"
  busybox-image:
    description: an image with a statically linked /bin/busybox
    default: busybox:1.37.0-musl
    pattern: "[a-zA-Z0-9_.:/@-]+"
