#!/bin/sh
# Starts stead, runs a StatefulSet, and connects to the API server by IP address, /etc/hosts name and DNS name.
set -eu

stead up --detach --dns-listen 127.0.0.1:53
stead image import /trial/busybox.tar
stead apply -f /trial/set.yaml
stead rollout status statefulset/db --timeout=60s
stead exec db-1 -- ping -c 1 db-0.db
echo '127.0.0.1 api.example' >> /etc/hosts
echo 'nameserver 127.0.0.1' > /etc/resolv.conf
for server in api.example:6443 kubernetes.default.svc.cluster.local:443; do
    sed "s/^\( *\)server: .*/\1server: https:\/\/$server\n\1tls-server-name: 127.0.0.1/" \
        /var/lib/stead/kubeconfig > /tmp/kubeconfig
    stead --kubeconfig /tmp/kubeconfig get statefulset db
done
