note: etcd as Debian packages it (3.4), whatever the tag says.
repository: quay.io/coreos/etcd
root:
  debian:
    # The image mirrored-coreos-etcd shares this layer.
    packages: [etcd-server, etcd-client]
    after: rm -rf "$1"/var/lib/etcd/*
# The official image has no shell and no utilities.
remove: [/usr/bin/sh, /usr/bin/dash, /usr/bin/bash, /usr/bin/cat, /usr/bin/cp, /usr/bin/env, /usr/bin/grep,
  /usr/bin/hostname, /usr/bin/ls, /usr/bin/rm, /usr/bin/sed, /usr/bin/sleep, /usr/bin/tar, /usr/bin/test,
  /usr/bin/timeout]
tags:
  v3.6.14: {}
config:
  cmd: [etcd]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ports: [2379/tcp, 2380/tcp]
