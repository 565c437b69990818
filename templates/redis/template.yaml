description: Redis with Sentinel
replicas: {default: 3, min: 1, max: 9, odd: true}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 128Mi}
credentials: {username: app, database: "0"}
passwords: [password, admin-password, member-password]
copy: {stores-password: true}  # In sentinel.conf
parameters:
  plaintext:
    description: whether clients in the cluster can connect without TLS, true or false
    default: "false"
    pattern: true|false
    immutable: true
  ipv6:
    description: whether --expose also uses IPv6 addresses, true or false
    default: "true"
    existing: "false"
    pattern: true|false
  maxmemory-policy:
    description: noeviction, or an eviction policy such as allkeys-lru
    default: noeviction
    pattern: noeviction|(allkeys|volatile)-(lru|lfu|random)|volatile-ttl
  appendfsync:
    description: always, or everysec, which can lose the last writes in a power failure
    default: always
    pattern: always|everysec
  down-after-seconds:
    description: the time without a response that starts a failover, from 1 to 99
    default: "3"
    pattern: "[1-9][0-9]?"
  curl-image:
    description: an image with sh, sed and curl
    default: curlimages/curl:8.10.1
    pattern: "[a-zA-Z0-9_.:/@-]+"
reserved:
  port|bind|unixsocket|tls-(port|replication|auth-clients|(cert|key|ca-cert)-file): use --expose, --host or --tls
  requirepass|masterauth|masteruser|user|aclfile: change the passwords in the Secret instead
  dir|appendonly|appenddirname|appendfilename:
    recovery needs the append-only file; use --set appendfsync=everysec for speed
  (replica|slave)(of|-priority|-announce.*)|cluster-enabled|sentinel: the Sentinels control replication
  include|daemonize|logfile|proc-title-template|rename-command: the template's scripts depend on it
fixes:
- buffers follow --memory, so a lost replica cannot exhaust the primary's memory
- a lagging replica leaves the Service for reads
- a replica takes over after a full outage if the primary's node is off
- a server with a damaged append-only file copies the primary's data
- probes, replicas and the administrator get in while the application holds all connections
- the members report whether they accept writes, so an outage raises an alert
- scaling restarts no server, and writes do not wait for the new replicas
- a restored database takes the primary of its copy, not a server that may have been down then
