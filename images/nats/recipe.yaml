note: NATS server as Debian 13 packages it (2.10), whatever the tag says.
root:
  release:
    # The version of Debian 12 can report a server as healthy while it catches up (nats-server pull request 6247).
    name: trixie
    debian:
      packages: [nats-server]
      after: rm "$1/etc/nats-server.conf"
# The official image has no shell and no utilities. Tests that need them use the tag with-shell; examples must not.
remove: &tools [/usr/bin/sh, /usr/bin/dash, /usr/bin/bash, /usr/bin/cat, /usr/bin/cp, /usr/bin/env, /usr/bin/grep,
  /usr/bin/hostname, /usr/bin/ls, /usr/bin/rm, /usr/bin/sed, /usr/bin/sleep, /usr/bin/tar, /usr/bin/test,
  /usr/bin/timeout]
keep: {with-shell: *tools}
tags:
  with-shell: {}
  "2.14": {}
config:
  entrypoint: [nats-server]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ports: [4222/tcp, 6222/tcp, 8222/tcp]
