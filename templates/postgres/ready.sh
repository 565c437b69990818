#!/bin/bash
# probes.py checks the server, and adds its report on writes
answer=''
if { exec 3<> /dev/tcp/127.0.0.1/8009; } 2> /dev/null; then
  echo ready >&3
  read -r answer <&3
  ! read -r report <&3 || echo "stead.dev/writes: $report"
fi
# The file exists on the primary, and on a replica that has caught up
if [ ! -e /tmp/joined ]; then
  cat /tmp/unready
  exit 1
fi
[ -n "$answer" ] || exec pg_isready
[ "$answer" = ok ] || { echo "$answer"; exit 1; }
