#!/bin/bash
# Starts Redis like the official image: in /data, as a dedicated user.
set -eu

if [ "${1:0:1}" = - ] || [ "${1%.conf}" != "$1" ]; then
    set -- redis-server "$@"
fi
if [ "$1" != redis-server ]; then
    exec "$@"
fi
if [ "$(id -u)" = 0 ]; then
    mkdir -p /data
    find /data ! -user redis ! -name lost+found -exec chown -h redis:redis {} +
    exec setpriv --reuid=redis --regid=redis --init-groups -- "$0" "$@"
fi
cd /data
# Without a password, Debian's Redis accepts only local clients. Disable that unless a config file is given.
if [ $# = 1 ] || [ "${2:0:1}" = - ]; then
    set -- "$@" --protected-mode no
fi
exec "$@"
