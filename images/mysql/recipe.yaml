note: MySQL from conda-forge, initialised in the same steps as the official image.
root:
  from: debian
conda:
  packages:
    "8.0": [mysql-server=8.0, mysql-client=8.0]
    8.0-debian: [mysql-server=8.0, mysql-client=8.0]
    "8.4": [mysql-server=8.4, mysql-client=8.4]
    "8.4.10": [mysql-server=8.4, mysql-client=8.4]
  programs: [my_print_defaults, mysql, mysql_tzinfo_to_sql, mysqladmin, mysqld, mysqldump, zstd]
  after: |
    cd "$1"
    echo 'mysql:x:999:999::/var/lib/mysql:/bin/bash' >> etc/passwd
    echo 'mysql:x:999:' >> etc/group
    mkdir -p docker-entrypoint-initdb.d etc/mysql/conf.d run var/lib
    install -d -o 999 -g 999 -m 1777 var/lib/mysql run/mysqld
    install -d -o 999 -g 999 -m 0750 var/lib/mysql-files
# Except for 8.0-debian, the official images are based on a minimal Oracle Linux. Scripts must not rely on these.
remove: [/usr/bin/cmp, /usr/bin/diff, /usr/bin/flock, /usr/bin/free, /usr/bin/hostname, /usr/bin/kill,
  /usr/bin/numactl, /usr/bin/perl, /usr/bin/pgrep, /usr/bin/pidof, /usr/bin/pkill, /usr/bin/ps, /usr/bin/setpriv,
  /usr/bin/setsid, /usr/bin/su, /usr/bin/top, /usr/bin/watch, /usr/bin/which, /usr/sbin/runuser, /usr/sbin/sysctl]
keep:
  8.0-debian: [/usr/bin/cmp, /usr/bin/diff, /usr/bin/flock, /usr/bin/hostname, /usr/bin/perl, /usr/bin/pidof,
    /usr/bin/setpriv, /usr/bin/setsid, /usr/bin/su, /usr/bin/which, /usr/sbin/runuser]
tags:
  "8.0": {MYSQL_MAJOR: "8.0"}
  8.0-debian: {MYSQL_MAJOR: "8.0"}
  "8.4": {MYSQL_MAJOR: "8.4"}
  "8.4.10": {MYSQL_MAJOR: "8.4"}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [mysqld]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  volumes: [/var/lib/mysql]
  ports: [3306/tcp, 33060/tcp]
