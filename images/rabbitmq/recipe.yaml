note: RabbitMQ from conda-forge, with the user and paths of the official image.
root:
  from: debian
conda:
  packages:
    4.2-management: [rabbitmq-server=4.2]
  programs: [epmd, erl, escript]
  after: |
    cd "$1"
    echo 'rabbitmq:x:999:999::/var/lib/rabbitmq:/bin/sh' >> etc/passwd
    echo 'rabbitmq:x:999:' >> etc/group
    install -d -o 999 -g 999 -m 1777 etc/rabbitmq var/lib/rabbitmq var/log/rabbitmq
    rm -rf opt/conda/lib/perl5 opt/conda/lib/erlang/lib/*/src
    ln -s conda/lib/rabbitmq opt/rabbitmq
    sed -i 's/^SYS_PREFIX=.*/SYS_PREFIX=/' opt/rabbitmq/sbin/rabbitmq-defaults
tags:
  4.2-management: {}
config:
  entrypoint: [docker-entrypoint.sh]
  cmd: [rabbitmq-server]
  env:
    PATH: /opt/rabbitmq/sbin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    HOME: /var/lib/rabbitmq
    LANG: C.UTF-8
  volumes: [/var/lib/rabbitmq]
  ports: [4369/tcp, 5672/tcp, 15672/tcp, 25672/tcp]
