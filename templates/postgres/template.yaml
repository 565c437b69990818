description: PostgreSQL with Patroni and pgBackRest
replicas: {default: 3, min: 1, max: 9}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 256Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password]
expose-reads: true
copy:
  parameters: {archive: "off", archive-url: "", extensions: "", restore-from: "", restore-url: "", restore-time: ""}
  script: postgres/branch.sh
accounts:
  reserved-users: postgres|replicator|rewinder|public|none|pgbouncer|(pg|stead)_.*
  reserved-databases: template[01]|pgbouncer(_auth)?
fixes:
- a stalled replica leaves the Service for reads and catches up
- a replica with a damaged checkpoint copies the primary again
- patronictl edit-config overrides the tuning
- logical failover slots follow the primary
- a gap in the WAL archive raises an alert
- replicas and the administrator get in while the application holds all its connections
- a session pool admits as many clients as the server
- an idle server needs less CPU time
- the members report whether they accept writes, so an outage raises an alert
- a clone never writes to the original's archive in S3, also after its manifest is applied again
- the server can have further databases and users
- commits do not wait for the new replicas of a growing database
- a restore does not admit a removed user, and a read-only user cannot write through functions
- after a restore, the server with the newest data becomes the primary
secret-keys:
  AWS_ACCESS_KEY_ID: &all-keys
    create a Secret with the keys AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and password, and keep them outside the
    cluster too. The password encrypts the archive. If another database uses this Secret, select a new one with
    --set s3-secret=NAME
  AWS_SECRET_ACCESS_KEY: *all-keys
  password: *all-keys
reserved:
  archive_(mode|command|library)|restore_command: use --set archive and --set archive-url
  listen_addresses|port|unix_socket_.*|cluster_name: the Services and scripts depend on it, so leave it unset
  ssl|ssl_(cert|key|ca)_file: replace the certificate's Secret instead
  data_directory|(config|hba|ident|external_pid)_file|hot_standby|wal_log_hints: Patroni sets it, so leave it unset
  primary_.*|recovery_(target.*|min_apply_delay|end_command)|archive_cleanup_command:
    Patroni controls recovery, so leave it unset
  synchronous_standby_names|synchronized_standby_slots: it follows the replicas, so use --replicas
  default_transaction_(read_only|isolation): it would also apply to Patroni, so use ALTER DATABASE app SET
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
  version:
    description: the major version, 16 or 17
    default: "17"
    pattern: 16|17
  extensions:
    description: the extensions to create in the application's database, separated by commas, such as vector,postgis
    pattern: '[a-z0-9_][-a-z0-9_]{0,62}(,[a-z0-9_][-a-z0-9_]{0,62})*'
  max-lag:
    description: the lag in seconds at which a replica stops being Ready, such as 120s
    default: 30s
    pattern: '[1-9][0-9]{0,3}s'
  pooler:
    description: the mode of PgBouncer, which is transaction, session or off
    default: "off"
    pattern: transaction|session|off
  pool-size:
    description: the number of PgBouncer's server connections for each user and database, in transaction mode
    default: "20"
    pattern: '[1-9][0-9]{0,3}'
  archive:
    description: whether to archive WAL and take base backups, on or off
    default: "on"
    pattern: on|off
  archive-url:
    description: an S3 bucket in place of the archive's volume, as https://HOST[:PORT]/BUCKET[/PREFIX]
    default: ""
    pattern: 'https://[-.A-Za-z0-9]+(:[0-9]{1,5})?(/[A-Za-z0-9][-._A-Za-z0-9]*)+/?'
  s3-secret:
    description: the Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, password and optionally ca.crt
    default: postgres-s3
    pattern: '[a-z0-9]([-.a-z0-9]*[a-z0-9])?'
  s3-password:
    description: required, or optional to permit an unencrypted archive in S3
    default: required
    existing: optional
    existing-if: archive-url
    pattern: required|optional
  s3-region:
    description: the bucket's region, such as eu-central-1
    default: us-east-1
    pattern: '[-A-Za-z0-9]+'
  archive-size:
    description: the size of the archive's volume, such as 50Gi; by default twice --size
    default: ""
    pattern: '[1-9][0-9]*[GT]i'
  archive-retention:
    description: how far back the database can be recovered, such as 36h or 7d
    default: 7d
    pattern: '[1-9][0-9]{0,4}[smhd]'
  backup-interval:
    description: the time between base backups, such as 6h or 1d
    default: 1d
    pattern: '[1-9][0-9]{0,4}[smhd]'
  restore-from:
    description: the name of the database in this namespace to copy from its archive
    default: ""
    pattern: '[a-z]([-a-z0-9]{0,38}[a-z0-9])?'
    immutable: true
  restore-url:
    description: the archive in S3 to copy, as the original's archive-url followed by /NAMESPACE/NAME
    default: ""
    pattern: 'https://[-.A-Za-z0-9]+(:[0-9]{1,5})?(/[A-Za-z0-9][-._A-Za-z0-9]*){3,}/?'
    immutable: true
  restore-time:
    description: the time of the copy with a time zone, such as 2026-12-20T14:30:00Z or '2026-12-20 15:30+01'
    default: ""
    pattern: '2[0-9]{3}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])[T ]([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9]([.,][0-9]{1,9})?)? ?(Z|UTC|[-+][01][0-9](:?[0-5][0-9])?)'
    immutable: true
  restore-accept-gap:
    description: whether the copy may end where WAL is missing from the archive, true or false
    default: "false"
    pattern: true|false
