#!/bin/bash
# Keeps the binary log from filling the volume, and within the ceiling of `stead protect --keep-at-most`. MySQL itself
# limits only its age, and only when it starts a new file.
declare name
source /scripts/lib.sh
source /scripts/service.sh
cd /var/lib/mysql || exit

# Prints the oldest file to keep, if older ones exceed half of the volume or the free space is running out
first_to_keep() {
  local size=$(($(< /scripts/size-mib) << 20)) free files total=0 budget i
  free=$(($(stat -fc '%a * %S' .)))
  mapfile -t files < <(sql 'SHOW BINARY LOGS' | cut -f 1,2)
  for i in "${files[@]}"; do total=$((total + ${i#*$'\t'})); done
  budget=$((total + free - (size / 16 > 256 << 20 ? size / 16 : 256 << 20)))
  ((budget < size / 2)) || budget=$((size / 2))
  # Replicas that keep up may still read the file before the current one
  for ((i = 0; total > budget && i < ${#files[@]} - 2; i++)); do total=$((total - ${files[i]#*$'\t'})); done
  ((i == 0)) || echo "${files[i]%$'\t'*}"
}

starts_with() { [[ $(head -n 1 data/binlog.index) == *"$1" ]]; }

purge() {
  local file readers
  file=$(first_to_keep) && [ -n "$file" ] || return 0
  sql "PURGE BINARY LOGS TO '$file'" || return
  # MySQL keeps a file that a replica is reading. That replica will copy the primary again.
  if ! starts_with "$file"; then
    readers=$(sql "SELECT CONCAT('KILL ', id, ';') FROM performance_schema.processlist WHERE command LIKE 'Binlog Dump%'")
    sql "$readers DO SLEEP(0.1); PURGE BINARY LOGS TO '$file'" && starts_with "$file" || return
  fi
  echo "removed the binary log before $file, because it would fill the volume"
  unreported=$(date -u +%FT%TZ)
}

# Usage: purge_before SECONDS. Removes the files that begin before that time. It fails while a replica reads one.
purge_before() {
  local file keep created
  while read -r file; do
    keep=${file##*/}
    created=$(od -An -tu4 -j4 -N4 "data/$keep") || return  # The time of the first event
    ((created < $1)) || break
  done < data/binlog.index
  starts_with "$keep" || { sql "PURGE BINARY LOGS TO '$keep'" && starts_with "$keep"; }
}

# stead advances the time in this key at least twice a day. A new file for each lets the older ones go in time.
apply_ceiling() {
  local before
  read -r _ before 2> /dev/null < /scripts/stead-keep-at-most
  [[ $before =~ ^[0-9]+$ && $before != "$purged" && -e /tmp/started ]] && ((SECONDS >= next_purge)) || return 0
  next_purge=$((SECONDS + 5))
  [ "$before" = "$rotated" ] || sql 'FLUSH LOCAL BINARY LOGS' || return
  rotated=$before
  purge_before "$before" && purged=$before
}

# The annotation raises an alert
publish() {
  local patch='{"metadata": {"annotations": {"stead.dev/log-purged-at": "'$unreported'"}}}'
  api PATCH api/v1 "configmaps/$name-status" "$patch" > /dev/null && unreported=''
}

checked='' unreported='' next_report=0 rotated='' purged='' next_purge=0
while nap; do
  apply_ceiling
  read -rd '' index 2> /dev/null < data/binlog.index  # It changes with each new file
  if [[ $index != "$checked" && -e /tmp/started ]] && purge; then checked=$index; fi
  if [[ $unreported ]] && ((SECONDS >= next_report)); then
    publish
    next_report=$((SECONDS + 60))
  fi
done
