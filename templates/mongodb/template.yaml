description: a MongoDB replica set
replicas: {default: 3, min: 1, max: 7, odd: true}  # MongoDB allows seven voting members
size: {default: 10Gi, min: 2Gi}
memory: {default: 2Gi, min: 768Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password, member-key]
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
reserved:
  net\.(port|bindIp|bindIpAll): the Services depend on it; see --expose
  net\.(ssl\..*|tls\.(mode|certificateKeyFile|CAFile|allowConnectionsWithoutCertificates)):
    use --tls, --host or --set plaintext
  security\.(keyFile|authorization|clusterAuthMode|transitionToAuth)|setParameter\.enableLocalhostAuthBypass:
    authentication is always on; change passwords in the Secret
  replication\.replSet(Name)?|sharding\..*: the template manages the replica set; use --replicas to change its members
  storage\.(dbPath|engine)|processManagement\.fork: the template lays out the volume and starts the server
  systemLog\.(destination|path): the server logs to its container; use stead logs
  setParameter: name one parameter, as in setParameter.cursorTimeoutMillis
fixes:
- the set can shrink to any size
- a stalled secondary leaves the Services
- a member that is too stale or has damaged files copies the data again
- replication batches and index builds follow --memory
- the members report whether they accept writes, so an outage raises an alert
- a restore does not bring back a replaced user
