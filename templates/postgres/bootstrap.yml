bootstrap:
  initdb: [data-checksums, encoding: UTF8, locale: C.UTF-8]
  # Cluster-wide settings, read only at the first start. Change them later with patronictl edit-config
  dcs:
    # Commits wait for one replica, and only a server with all commits is promoted. reconcile.py adapts both settings to
    # the number of servers. Patroni 4.0 writes an invalid configuration if it bootstraps in strict quorum mode
    synchronous_mode: true
    synchronous_mode_strict: true
    # Synchronous mode already protects commits, and a limit would prevent an election after volumes are restored
    maximum_lag_on_failover: 1000000000000000
    primary_start_timeout: 0  # Fail over immediately if the primary crashes
    failsafe_mode: true  # Without the Kubernetes API, the primary continues while it reaches all members
    # In seconds. A leader that has not renewed its lease within `ttl` is replaced
    ttl: 20
    loop_wait: 1
    retry_timeout: 6
