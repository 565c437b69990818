#!/bin/sh
# Signals the container's broker or controller.
pkill "-${SIGNAL:-TERM}" -f '^java .* kafka\.Kafka ' || { echo "no Kafka server is running" >&2; exit 1; }
