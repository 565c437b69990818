#!/bin/bash
# Replaces the passwords in a branch's copy of the data. The arguments are the server's options.
set -euo pipefail

# Prints the first of these variables that is set, or the file that NAME_FILE names
value() {
  local name file
  for name in "$@"; do
    file=${name}_FILE
    if [ -n "${!name:-}" ]; then printf %s "${!name}" && return; fi
    if [ -n "${!file:-}" ]; then cat "${!file}" && return; fi
  done
}

# Usage: as_user USER COMMAND
as_user() { if [ "$(id -u)" = 0 ]; then gosu "$@"; else "${@:2}"; fi; }

# Usage: begin DIRECTORY FILE. Exits unless the directory has a database, with this file, and the source's passwords.
# A refresh removes the marker together with the former data.
begin() {
  marker=$1/stead-passwords
  [ -e "$1/$2" ] && [ ! -e "$marker" ] || exit 0
}

finish() { touch "$marker" && sync "${marker%/*}"; }
