kubernetes:
  scope_label: app.kubernetes.io/instance
  labels: {app.kubernetes.io/name: postgres, app.kubernetes.io/component: database}
log:
  deduplicate_heartbeat_logs: true
restapi:
  certfile: /tls/tls.crt
  keyfile: /tls/tls.key
  cafile: /tls/ca.crt
  verify_client: optional  # Requests that change something need a certificate
ctl:
  certfile: /tls/tls.crt
  keyfile: /tls/tls.key
  insecure: true  # Verifies the CA but not the name, because members connect to pod IPs
watchdog:
  mode: "off"
postgresql:
  listen: "*:5432"
  use_unix_socket: true
  use_unix_socket_repl: true
  pgpass: /tmp/pgpass
  authentication:
    superuser: {username: postgres}
    replication:
      {username: replicator, sslmode: verify-ca, sslrootcert: /tls/ca.crt, sslcert: /tls/tls.crt, sslkey: /tls/tls.key}
    rewind:
      {username: rewinder, sslmode: verify-ca, sslrootcert: /tls/ca.crt, sslcert: /tls/tls.crt, sslkey: /tls/tls.key}
  basebackup: [verbose, checkpoint: fast]
  use_pg_rewind: true
  # Clone the primary again if a replica's data cannot be reused
  remove_data_directory_on_rewind_failure: true
  remove_data_directory_on_diverged_timelines: true
  recovery_conf:
    restore_command: sh /scripts/restore-wal.sh %f %p
  parameters:  # These override the dynamic configuration
    unix_socket_directories: /var/run/postgresql
    ssl: "on"
    ssl_cert_file: /tls/tls.crt
    ssl_key_file: /tls/tls.key
    ssl_ca_file: /tls/ca.crt
  pg_hba:
  - include_if_exists /tmp/held-users.conf  # See held_users.py
  - local    all          all              trust
  - local    replication  all              trust
  - hostssl  replication  replicator  all  cert map=members
  - hostssl  all          replicator  all  cert map=members
  - hostssl  all          rewinder    all  cert map=members
  - host     all          +stead_closed  all  reject  # This role exists only during an import
  - hostssl  all          all         all  scram-sha-256
