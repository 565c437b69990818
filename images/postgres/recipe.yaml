note: PostgreSQL from conda-forge, initialised in the same steps as the official image.
root:
  debian:
    # The images redis and curl share this layer.
    packages: [postgresql, redis-server, curl, gosu, locales]
    # Omit LLVM, which is half of the image and only needed for JIT compilation. PostgreSQL runs without it.
    exclude:
      - /usr/lib/*/libLLVM*
      - /usr/lib/*/libz3*
      - /usr/lib/postgresql/*/lib/bitcode*
      - /usr/lib/postgresql/*/lib/llvmjit*
    # Use the official image's UID and GID, create no default cluster, and keep the sources of the locales.
    before: |
      echo 'postgres:x:999:999::/var/lib/postgresql:/bin/bash' >> "$1/etc/passwd"
      echo 'postgres:x:999:' >> "$1/etc/group"
      mkdir -p "$1/etc/postgresql-common"
      echo 'create_main_cluster = false' > "$1/etc/postgresql-common/createcluster.conf"
      echo 'path-include=/usr/share/i18n/*' >> "$1/etc/dpkg/dpkg.cfg.d/excluded"
    after: |
      cd "$1"
      chroot . localedef --inputfile=en_US --charmap=UTF-8 en_US.UTF-8
      rm -r usr/share/i18n
      version=$(ls usr/lib/postgresql)
      ln -s "$version" usr/lib/postgresql/current
      sed -ri "s/^#?(listen_addresses)\s*=.*/\1 = '*'/" "usr/share/postgresql/$version/postgresql.conf.sample"
      mkdir -p docker-entrypoint-initdb.d
      # As in the official image: whatever user the server runs as can write there.
      install -d -o 999 -g 999 -m 1777 var/lib/postgresql/data
      install -d -o 999 -g 999 -m 3777 run/postgresql
      rm -f etc/ssl/private/ssl-cert-snakeoil.key etc/ssl/certs/ssl-cert-snakeoil.pem etc/ssl/certs/*.0
conda:
  fallback: Debian's PostgreSQL for every tag, whatever its version
  packages:
    "14": [postgresql=14]
    "15": [postgresql=15]
    "17": [postgresql=17.10]
    "17.10": [postgresql=17.10]
  programs: [clusterdb, createdb, createuser, dropdb, dropuser, initdb, pg_amcheck, pg_archivecleanup, pg_basebackup,
    pg_checksums, pg_config, pg_controldata, pg_ctl, pg_dump, pg_dumpall, pg_isready, pg_receivewal, pg_recvlogical,
    pg_resetwal, pg_restore, pg_rewind, pg_upgrade, pg_verifybackup, pg_waldump, pgbench, postgres, psql, reindexdb,
    vacuumdb]
  after: |
    cd "$1"
    major=$(opt/conda/bin/pg_config --version | sed -r 's/[^0-9]*([0-9]+).*/\1/')
    # The opaque whiteout hides Debian's version.
    mkdir -p usr/lib/postgresql
    touch usr/lib/postgresql/.wh..wh..opq
    ln -s /opt/conda "usr/lib/postgresql/$major"
    ln -s "$major" usr/lib/postgresql/current
    # This build's clients look for the socket in /tmp, the official image's in /var/run/postgresql.
    printf '%s\n' "listen_addresses = '*'" "unix_socket_directories = '/var/run/postgresql, /tmp'" \
      >> opt/conda/share/postgresql.conf.sample
remove: [/usr/bin/curl, /usr/bin/redis-benchmark, /usr/bin/redis-check-aof, /usr/bin/redis-check-rdb,
  /usr/bin/redis-cli, /usr/bin/redis-server]
# STEAD_IMAGE_TAG gives each tag its own image ID, also where the program is the same.
tags:
  "14": {STEAD_IMAGE_TAG: "14"}
  "15": {STEAD_IMAGE_TAG: "15"}
  "17": {STEAD_IMAGE_TAG: "17"}
  "17.10": {STEAD_IMAGE_TAG: "17.10"}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [postgres]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/lib/postgresql/current/bin:/usr/sbin:/usr/bin:/sbin:/bin
    LANG: en_US.utf8
    PGDATA: /var/lib/postgresql/data
  volumes: [/var/lib/postgresql/data]
  ports: [5432/tcp]
  stop_signal: SIGINT
