note: >-
  PostgreSQL as Debian packages it, started the way users of the official image expect. All tags hold the same
  version; they differ in STEAD_IMAGE_TAG alone, so that going from one to the other is a real change.
root:
  debian:
    # The images redis and curl share this layer.
    packages: [postgresql, redis-server, curl, gosu]
    # Compilation of queries to machine code needs LLVM: half the image, for what a demonstration never uses.
    # The server notices that the library is not there and does without.
    exclude:
      - /usr/lib/*/libLLVM*
      - /usr/lib/*/libz3*
      - /usr/lib/postgresql/*/lib/bitcode*
      - /usr/lib/postgresql/*/lib/llvmjit*
    # The official image's user, so that volumes and securityContexts fit; and no cluster of Debian's own.
    before: |
      echo 'postgres:x:999:999::/var/lib/postgresql:/bin/bash' >> "$1/etc/passwd"
      echo 'postgres:x:999:' >> "$1/etc/group"
      mkdir -p "$1/etc/postgresql-common"
      echo 'create_main_cluster = false' > "$1/etc/postgresql-common/createcluster.conf"
    after: |
      cd "$1"
      version=$(ls usr/lib/postgresql)
      ln -s "$version" usr/lib/postgresql/current
      sed -ri "s/^#?(listen_addresses)\s*=.*/\1 = '*'/" "usr/share/postgresql/$version/postgresql.conf.sample"
      mkdir -p docker-entrypoint-initdb.d
      # As in the official image: whatever user the server runs as can write there.
      install -d -o 999 -g 999 -m 1777 var/lib/postgresql/data
      install -d -o 999 -g 999 -m 3777 run/postgresql
      rm -f etc/ssl/private/ssl-cert-snakeoil.key etc/ssl/certs/ssl-cert-snakeoil.pem etc/ssl/certs/*.0
tags:
  "14": {STEAD_IMAGE_TAG: "14"}
  "15": {STEAD_IMAGE_TAG: "15"}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [postgres]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/lib/postgresql/current/bin:/usr/sbin:/usr/bin:/sbin:/bin
    LANG: C.UTF-8
    PGDATA: /var/lib/postgresql/data
  volumes: [/var/lib/postgresql/data]
  ports: [5432/tcp]
  stop_signal: SIGINT
