description: PostgreSQL with Patroni and pgBackRest
replicas: {default: 3, min: 1, max: 9}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 256Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password]
parameters:
  version:
    description: the major version, 16 or 17
    default: "17"
    pattern: 16|17
  archive:
    description: whether to archive WAL and take base backups, on or off
    default: "on"
    pattern: on|off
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
  restore-time:
    description: the time of the copy with a time zone, such as 2026-12-20T14:30:00Z or '2026-12-20 15:30+01'
    default: ""
    pattern: '2[0-9]{3}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])[T ]([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9]([.,][0-9]{1,9})?)? ?(Z|UTC|[-+][01][0-9](:?[0-5][0-9])?)'
    immutable: true
