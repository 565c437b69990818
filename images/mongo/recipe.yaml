note: MongoDB from conda-forge and mongosh from npm, initialised in the same steps as the official image.
root:
  from: debian
conda:
  packages:
    "7": [mongodb=7.0, nodejs=22]
    7.0.37: [mongodb=7.0, nodejs=22]
  npm: [mongosh@2.12.0]
  programs: [mongod, node]
  after: |
    cd "$1"
    echo 'mongodb:x:999:999::/data/db:/bin/sh' >> etc/passwd
    echo 'mongodb:x:999:' >> etc/group
    mkdir data docker-entrypoint-initdb.d
    install -d -o 999 -g 999 data/db data/configdb
# The official mongosh has Node.js built in.
remove: [/usr/bin/node]
tags:
  "7": {MONGO_MAJOR: "7.0"}
  7.0.37: {MONGO_MAJOR: "7.0"}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [mongod]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    HOME: /data/db
  volumes: [/data/configdb, /data/db]
  ports: [27017/tcp]
