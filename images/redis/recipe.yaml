note: Redis as Debian packages it, started the way users of the official image expect.
root:
  # The postgres base layer includes redis-server, which saves building another
  from: postgres
remove: [/usr/bin/curl, /usr/bin/openssl, /usr/bin/psql, /usr/lib/postgresql]
tags:
  "7": {STEAD_IMAGE_TAG: "7"}
  7.4.11: {STEAD_IMAGE_TAG: 7.4.11}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [redis-server]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    LANG: C.UTF-8
  volumes: [/data]
  ports: [6379/tcp]
