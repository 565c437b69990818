# Settings of the stead in /var/lib/stead, read when it starts.
#
# Each is named as its flag of `stead up`. Lines that begin with # do not count: they show the defaults, or examples where
# it says so. To change a setting, remove the # and write another value; then start stead again (`systemctl restart
# stead`): pods run on meanwhile.
#
# A flag of `stead up` goes before this file. This file goes before what flags of earlier starts said.

# Where the API listens. 0.0.0.0:6443 is all addresses of this machine.
#listen: 127.0.0.1:6443

# The node's name. It is the host's when nothing is said, and stays what it was at the first start. An example:
#node-name: db1

# The address at which other machines reach this one, when it is not the one that the API listens on. An example:
#node-ip: 10.0.0.5

# Run the control plane alone, and no pods on this machine.
#no-node: false

# The ranges that pods and services get addresses from. They can change only while no pods run (`stead down`).
#pod-cidr: 10.42.0.0/16
#service-cidr: 10.43.0.0/16

# How pods of several machines reach each other: wireguard (encrypted), vxlan, or routes (machines of one network). The
# others follow the first machine.
#links: wireguard

# Where DNS answers besides the address that pods ask at, for programs of this machine. An example:
#dns-listen: 127.0.0.1:5353

# Mirrors that are asked for images before the registry itself, one a line. `stead image pull` asks them, too. Examples:
#registry-mirror:
#- docker.io=http://10.0.0.5:5000
#- quay.io=https://mirror.example.com

# Kernel parameters that pods may set besides the safe ones; a trailing * matches any ending. Examples:
#allowed-unsafe-sysctls:
#- net.core.somaxconn
#- kernel.msg*

# End the pods of this machine when the API has not heard it for so long, so that they can run elsewhere. An example:
#fence-after: 30s

# With less memory or disk left than this, pods are evicted. "" is for never.
#eviction-hard: memory.available<100Mi,nodefs.available<500Mi,nodefs.inodesFree<5%

# How long the node says that something is short after it was last so.
#eviction-pressure-transition-period: 5m

# How full the disk may be, in percent, before images are removed that nobody uses, and how full it is then left.
# 100 is for not before eviction-hard is reached.
#image-gc-high-threshold: 85
#image-gc-low-threshold: 80

# Where a new stead keeps its state: a file (embedded), an etcd managed by stead (etcd), or the addresses of yours.
# `stead store move` changes it later. The files are for an etcd that speaks TLS; these are examples:
#store: embedded
#store-cafile: /etc/stead/etcd/ca.crt
#store-certfile: /etc/stead/etcd/client.crt
#store-keyfile: /etc/stead/etcd/client.key
#store-prefix: /stead
