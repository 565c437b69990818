#!/bin/bash
# Runs RabbitMQ and its tools as the same user as the official image.
set -eu

if [[ $1 == rabbitmq* && $(id -u) == 0 ]]; then
    [[ $1 != rabbitmq-server ]] || chown -R rabbitmq /var/lib/rabbitmq
    exec setpriv --reuid rabbitmq --regid rabbitmq --clear-groups "$0" "$@"
fi
for name in RABBITMQ_{DEFAULT_{USER,PASS}_FILE,VM_MEMORY_HIGH_WATERMARK} \
    "${!RABBITMQ_SSL_@}" "${!RABBITMQ_MANAGEMENT_SSL_@}"; do
    if [[ -n ${!name:-} ]]; then
        echo "error: the image rejects $name; use a configuration file" >&2
        exit 1
    fi
done
exec "$@"
