#!/bin/sh
# Reads the last election from the Service before the server starts
set -eu
. /scripts/service.sh
trap 'exit 1' TERM
[ -p /run/redis/elected ] || mkfifo /run/redis/elected
until load; do echo "waiting: cannot read the Service $NAME"; sleep 1; done
primary=$(field statefulset.kubernetes.io/pod-name)
election=$(field redis-election)
echo "${election:--1} $primary" > /run/redis/recorded  # A new Service has no record
echo "${primary:-$NAME-0}" > /run/redis/primary
echo "${election:-0}" > /run/redis/election
