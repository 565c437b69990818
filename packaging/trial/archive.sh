#!/bin/sh
# Tests the release archive in a root file system without shared libraries or a package manager.
set -eu

sh /trial/release/install.sh /trial/release
sh /trial/contents.sh /usr/local
sh /trial/use.sh
# An upgrade replaces the running binary and keeps the settings.
echo '# mine' >> /etc/stead/stead.yaml
sh /trial/release/install.sh /trial/release
grep -q '# mine' /etc/stead/stead.yaml
stead exec db-0 -- true
stead down
