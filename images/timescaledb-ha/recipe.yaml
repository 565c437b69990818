note: >-
  PostgreSQL 17, Patroni, pgBackRest and PgBouncer from Debian 13, and PostgreSQL 16 from conda-forge, without
  Timescale's extensions and scripts.
repository: timescale/timescaledb-ha
root:
  release:
    # The pgBackRest and Patroni of Debian 12 support PostgreSQL only up to version 15.
    name: trixie
    debian:
      # The patroni package requires a DCS client, which is unused here. This is the smallest.
      packages: [postgresql-17, patroni, python3-etcd, pgbackrest, pgbouncer, curl, dumb-init, jq, procps, locales]
      # As in the image postgres.
      exclude:
        - /usr/lib/*/libLLVM*
        - /usr/lib/*/libz3*
        - /usr/lib/postgresql/*/lib/bitcode*
        - /usr/lib/postgresql/*/lib/llvmjit*
      # Use the published image's UID and GID, create no default cluster, and keep the sources of the locales.
      before: |
        echo 'postgres:x:1000:1000::/home/postgres:/bin/bash' >> "$1/etc/passwd"
        echo 'postgres:x:1000:' >> "$1/etc/group"
        mkdir -p "$1/etc/postgresql-common"
        echo 'create_main_cluster = false' > "$1/etc/postgresql-common/createcluster.conf"
        echo 'path-include=/usr/share/i18n/*' >> "$1/etc/dpkg/dpkg.cfg.d/excluded"
      after: |
        cd "$1"
        chroot . localedef --inputfile=en_US --charmap=UTF-8 en_US.UTF-8
        rm -r usr/share/i18n
        install -d -o 1000 -g 1000 home/postgres home/postgres/pgdata/{data,backup} var/log/pgbackrest
        install -d -o 1000 -g 1000 -m 1777 run/postgresql
        ln -sf /home/postgres/pgdata/backup/pgbackrest.conf etc/pgbackrest.conf
        echo "listen_addresses = '*'" >> usr/share/postgresql/17/postgresql.conf.sample
        rm -f etc/ssl/private/ssl-cert-snakeoil.key etc/ssl/certs/ssl-cert-snakeoil.pem
conda:
  packages:
    pg17.10-ts2.28.2-all-oss: [postgresql=16]
  programs: [initdb, pg_basebackup, pg_checksums, pg_config, pg_controldata, pg_ctl, pg_dump, pg_dumpall, pg_isready,
    pg_resetwal, pg_restore, pg_rewind, pg_upgrade, pg_waldump, pgbench, postgres, psql, vacuumdb]
  after: |
    cd "$1"
    # The programs on the PATH remain those of version 17.
    rm -r usr/bin
    mkdir -p usr/lib/postgresql
    ln -s /opt/conda usr/lib/postgresql/16
    printf '%s\n' "listen_addresses = '*'" "unix_socket_directories = '/var/run/postgresql'" \
      >> opt/conda/share/postgresql.conf.sample
tags:
  pg17.10-ts2.28.2-all-oss: {}
config:
  cmd: [patroni, --help]
  env:
    PATH: /usr/lib/postgresql/17/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    LANG: C.UTF-8
    LC_ALL: C.UTF-8
    PAGER: ""
    PGDATA: /home/postgres/pgdata/data
    PGBACKREST_CONFIG: /home/postgres/pgdata/backup/pgbackrest.conf
    PGBACKREST_STANZA: poddb
  ports: [5432/tcp, 8008/tcp, 8081/tcp]
  stop_signal: SIGINT
