#!/bin/sh
# Usage: connect.sh app|admin HOST [MONGOSH_ARGS...]. Logs in without a password on the command line.
export LOGIN="$1" SEED="$2"
shift 2
shell=--shell
for argument; do
  case $argument in --eval* | --file* | -f | *.js) shell= ;; esac
done
exec mongosh --nodb --quiet ${shell:+"$shell"} --eval 'void (db = connect(require("/scripts/url.js")))' "$@"
