note: etcd as Debian packages it (3.4), whatever the tag says.
repository: rancher/mirrored-coreos-etcd
root:
  from: etcd
# The official image has no shell and no utilities. Tests that need them use the tag with-shell; examples must not.
remove: &tools [/usr/bin/sh, /usr/bin/dash, /usr/bin/bash, /usr/bin/cat, /usr/bin/cp, /usr/bin/env, /usr/bin/grep,
  /usr/bin/hostname, /usr/bin/ls, /usr/bin/rm, /usr/bin/sed, /usr/bin/sleep, /usr/bin/tar, /usr/bin/test,
  /usr/bin/timeout]
keep: {with-shell: *tools}
tags:
  with-shell: {}
  v3.5.9: {}
config:
  cmd: [etcd]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ports: [2379/tcp, 2380/tcp]
