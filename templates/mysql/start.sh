#!/bin/bash
# Runs the server, and handles its exit. The arguments are its options.
set -euo pipefail
trap 'exit 143' TERM
declare name ordinal
source /scripts/lib.sh
cd /var/lib/mysql
options=("$@" --server-id=$((100 + ordinal)))
# A replica that lags must not fill its volume. A group has flow control instead.
wants_group || options=(--relay-log-space-limit="$(($(< /scripts/size-mib) / 4))M" "${options[@]}")
# Return large buffers to the kernel. By default, glibc keeps them per thread, which can exceed the memory limit.
export MALLOC_MMAP_THRESHOLD_=262144
invalid='unknown (variable|option|suffix|collation|default time zone)|while setting value|not a compiled character set'
invalid+='|Different lower_case_table_names|cannot take an argument|requires an argument'
damaged='corrupt|checksum mismatch|bad magic number|init tc log'

# Runs a command in the background, and also saves the errors that it logs
launch() {
  [ -p /tmp/log ] || mkfifo /tmp/log
  sed -uE "/\[ERROR\].*($invalid|$damaged)/Iw /tmp/errors" /tmp/log >&2 &
  logger=$!
  "$@" 2> /tmp/log &
  process=$!
}

# Waits for that command, and sets `code` to its exit code
finish() {
  while [ -d "/proc/$logger" ]; do wait "$logger" || true; done  # A trap interrupts `wait`
  code=0
  wait "$process" || code=$?
  if [ ! -e /tmp/started ] && error=$(grep -m 1 -iE "$invalid" /tmp/errors); then
    refuse "MySQL rejects a setting (${error##*] }): correct it, or remove it with --setting KEY-"
  fi
}

# shellcheck disable=SC2317,SC2329
stop() {
  kill "$watcher" 2> /dev/null || true
  # The others elect a new primary as soon as this one has left
  ! wants_group || time_limit=20 sql 'SET GLOBAL offline_mode = ON; STOP GROUP_REPLICATION' || true
  kill "$process" 2> /dev/null || true
}

if has_joined_group && ! wants_group; then
  refuse "a group cannot return to replication=async: run stead new again with --set replication=group"
fi

# The directory `data` appears only when it is complete, so an interrupted first start is repeated
if [ ! -d data ]; then
  rm -rf new copy
  launch bash /scripts/initialise.sh "${options[@]}"
  finish
  [ "$code" = 0 ] || exit "$code"
fi
rm -rf new old
sync .

report 'the server is starting'
if wants_group || ! is_first; then options+=(--super-read-only --event-scheduler=OFF); fi
if wants_group; then
  group=$(md5sum <<< "$name" | sed -E 's/(.{8})(.{4})(.{4})(.{4})(.{12}).*/\1-\2-\3-\4-\5/')
  # Elections prefer low ordinals, which a scale-down keeps
  options+=(--report-host="$(address "$ordinal")" --group-replication-group-name="$group"
    --group-replication-member-weight=$((50 - ordinal)))
fi
launch mysqld "${options[@]}" --datadir="$PWD/data" --skip-replica-start --offline-mode
bash /scripts/logs.sh &
bash /scripts/watch.sh &
watcher=$!
trap stop TERM
finish

[ ! -e /tmp/refusal ] || refuse "$(< /tmp/refusal)"
if [ ! -e /tmp/started ] && [ "$code" != 0 ] && grep -qiE "$damaged" /tmp/errors; then
  if { wants_group || ! is_first; } && find_primary > /dev/null; then
    echo 'the data is damaged, so this server will copy the primary'
    mv data old
  else
    echo "error: the data is damaged, and no primary is running: restore a backup, or delete this pod and its PVC"
  fi
elif [ -e /tmp/outdated ]; then
  echo 'the binary log that this server needs has expired, so it will copy the primary'
  mv data old
fi
exit "$code"
