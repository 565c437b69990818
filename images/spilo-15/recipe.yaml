note: >-
  PostgreSQL 15 and Patroni 3.0 as Debian packages them, without the scripts of Zalando's image.
repository: ghcr.io/zalando/spilo-15
root:
  debian:
    # The patroni package requires a DCS client, which is unused here. This is the smallest.
    packages: [postgresql, patroni, python3-etcd, curl]
    # As in the image postgres.
    exclude:
      - /usr/lib/*/libLLVM*
      - /usr/lib/*/libz3*
      - /usr/lib/postgresql/*/lib/bitcode*
      - /usr/lib/postgresql/*/lib/llvmjit*
    # Use the UID and GID of Zalando's image, and do not create Debian's default cluster.
    before: |
      echo 'postgres:x:101:103::/tmp:/bin/bash' >> "$1/etc/passwd"
      echo 'postgres:x:103:' >> "$1/etc/group"
      mkdir -p "$1/etc/postgresql-common"
      echo 'create_main_cluster = false' > "$1/etc/postgresql-common/createcluster.conf"
tags:
  3.0-p1: {}
config:
  cmd: [patroni, --help]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    LANG: C.UTF-8
  ports: [5432/tcp, 8008/tcp]
