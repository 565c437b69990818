note: curl as Debian packages it
repository: curlimages/curl
root:
  from: postgres
# The official image is Alpine with curl.
remove: [/usr/bin/bash, /usr/bin/openssl, /usr/bin/perl, /usr/bin/psql, /usr/bin/redis-cli, /usr/bin/redis-server,
  /usr/lib/postgresql, /usr/sbin/gosu]
tags:
  8.10.1: {}
config:
  cmd: [curl, --help]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
