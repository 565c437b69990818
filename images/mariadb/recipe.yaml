note: MariaDB as Debian packages it, initialised in the same steps as the official image.
root:
  debian:
    packages: [gosu, mariadb-backup, mariadb-server, openssl, socat, tzdata]
    # Use the official image's UID and GID, so that volumes and securityContexts are compatible.
    before: |
      echo 'mysql:x:999:999::/var/lib/mysql:/bin/sh' >> "$1/etc/passwd"
      echo 'mysql:x:999:' >> "$1/etc/group"
    after: |
      cd "$1"
      rm -rf var/lib/mysql
      sed -i '/^bind-address/d' etc/mysql/mariadb.conf.d/50-server.cnf
      mkdir -p docker-entrypoint-initdb.d
      install -d -o 999 -g 999 -m 0755 var/lib/mysql
      install -d -o 999 -g 999 -m 1777 run/mysqld
tags:
  "10.11": {}
  "10.11.18": {}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [mariadbd]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    LANG: C.UTF-8
  volumes: [/var/lib/mysql]
  ports: [3306/tcp]
