description: MySQL, as one server, a fixed primary with replicas, or a group with failover
replicas: {default: 1, min: 1, max: 9}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 512Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password, replication-password]
expose-reads: true
copy:
  parameters: {restore-from: "", restore-snapshot: "", restore-time: ""}
  script: shared/branch.sh
  single: {replication: async}  # The files of a group also have the password of its members
accounts:
  reserved-users: root|replication|stead_.*
  reserved-databases: mysql|sys|(information|performance)_schema
parameters:
  plaintext:
    description: whether clients in the cluster can connect without TLS, true or false
    default: "false"
    pattern: true|false
  import-json:
    description: whether an import may change the last digits of numbers in JSON, exact or rounded
    default: exact
    pattern: exact|rounded
  ipv6:
    description: whether --expose also uses IPv6 addresses, true or false
    default: "true"
    existing: "false"
    pattern: true|false
  binlog-days:
    description: the number of days to keep the binary log, from 1 to 999
    default: "7"
    pattern: "[1-9][0-9]{0,2}"
  replication:
    description: async for a fixed primary, or group for failover among three or more servers
    default: async
    pattern: async|group
  max-lag-seconds:
    description: the number of seconds that a Ready replica can be behind, from 1 to 9999
    default: "30"
    pattern: "[1-9][0-9]{0,3}"
  restore-from:
    description: the name of the database in this namespace to copy from its binary log
    default: ""
    pattern: '[a-z]([-a-z0-9]{0,38}[a-z0-9])?'
    immutable: true
  restore-snapshot:
    description: the name of a VolumeSnapshot of that database from before restore-time
    default: ""
    pattern: '[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?'
    immutable: true
  restore-time:
    description: the time of the copy with a time zone, such as 2026-12-20T14:30:00Z or '2026-12-20 15:30+01'
    default: ""
    pattern: '2[0-9]{3}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])[T ]([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9]([.,][0-9]{1,9})?)? ?(Z|UTC|[-+][01][0-9](:?[0-5][0-9])?)'
    immutable: true
reserved:
  (loose|enable|disable)-.*: use the name without that prefix
  skip-(log|relay|replica|slave|event|group|performance|networking|grant).*: the scripts depend on its value
  datadir|socket|port|bind-address|user|daemonize|initialize.*: the scripts depend on its value
  log-error|performance-schema: the scripts read it
  server-id|report-(host|port)|gtid-mode|enforce-gtid-consistency: replication depends on its value
  (log-bin|relay-log)(-index|-recovery)?|log-(replica|slave)-updates: replication depends on its value
  (super-)?read-only|offline-mode|event-scheduler: it follows the role of each server
  ssl-(ca|cert|key): use --tls and --host to change the certificate
  plugin-load: use plugin-load-add
  group-replication-(group-.*|local-address|bootstrap-group|start-on-boot|force-members): the scripts start the group
  group-replication-(single-primary-mode|member-weight|communication-stack|autorejoin-tries): failover depends on it
fixes:
- a replica that lags or has not caught up leaves the Service for reads
- a replica with damaged data or an expired binary log copies the primary again
- several new replicas start without crashing
- probes, replication and the administrator get in while the application holds all its connections
- the binary log uses at most half of the volume
- an idle server needs less CPU time
- a group starts without a deadlock when its second member joins
- the members report whether they accept writes, so an outage raises an alert
- snapshots are consistent on file systems such as ZFS
- a restore does not bring back a replaced user
- the server can have further databases and users
- further users cannot use up the connections that replication needs
