#!/bin/sh
# Tests the release archive, installed as INSTALL describes, in a root file system without shared libraries.
set -eu

cd /trial/archive/*/
mkdir -p /usr/local/bin
cp stead /usr/local/bin/
PATH=/usr/local/bin:$PATH
sh /trial/use.sh
stead down
