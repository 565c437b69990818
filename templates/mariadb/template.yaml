description: a MariaDB cluster with Galera
replicas: {default: 3, min: 1, max: 9, odd: true}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 512Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password]
expose-reads: true
copy: {script: shared/branch.sh}
accounts:
  reserved-users: root|mysql|public|none|stead_.*
  reserved-databases: mysql|sys|(information|performance)_schema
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
  writers:
    description: the members that the Service for writes selects, one or all
    default: one
    pattern: one|all
reserved:
  (loose-)?((skip|disable)-)?(ssl|ssl-(ca|cert|key)|require-secure-transport): use --tls, --host or --set plaintext
  (loose-)?(port|socket|bind-address|user|skip-networking|skip-grant-tables): the Services and probes depend on it
  (loose-)?(datadir|innodb-(page-size|data-file-path|.*-home-dir|undo-directory)): the template lays out the volume
  (loose-)?log-(error|basename): the server logs to its container; use stead logs
  (loose-)?(binlog-format|innodb-autoinc-lock-mode): Galera requires the template's value
  (loose-)?((skip|disable)-)?wsrep-(on|provider|new-cluster|recover|start-position|(cluster|node)-.*|sst-(method|auth)):
    the template manages the cluster; use --replicas to change its members
fixes:
- writes go to one member, so concurrent updates of a row do not deadlock
- a stalled member leaves the Services
- a member with damaged files copies the data again
- probes and the administrator get in while the application holds all its connections
- the members report whether they accept writes, so an outage raises an alert
- snapshots are consistent on file systems such as ZFS
- a restore does not bring back a replaced user
- the server can have further databases and users
- further users cannot use up the connections that replication needs
