#!/bin/sh
# Runs the server, as ZooKeeper's own script does for `start-foreground`.
[ "$1" = start-foreground ] || { echo "only start-foreground is supported" >&2; exit 1; }
. /usr/local/bin/zkEnv.sh
# shellcheck disable=SC2086 # Flags are words.
exec java "-Xmx${ZK_SERVER_HEAP:-1000}m" $SERVER_JVMFLAGS \
    org.apache.zookeeper.server.quorum.QuorumPeerMain "$ZOO_CONF_DIR/zoo.cfg"
