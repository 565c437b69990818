#!/bin/bash
# Starts MongoDB in the same steps as the official image, including its weakness: an interrupted initialisation is not
# resumed, because any WiredTiger file counts as a complete database.
set -euo pipefail
shopt -s nullglob

fail() {
    echo "error: $*" >&2
    exit 1
}

[[ $1 != -* ]] || set -- mongod "$@"
[[ $1 == mongo* ]] || exec "$@"
if ((EUID == 0)); then
    [[ $1 != mongod ]] || chown -R mongodb /data/db /data/configdb
    # The temporary server reopens standard output as its log file.
    chown mongodb /proc/$$/fd/{1,2} || true
    exec gosu mongodb "$0" "$@"
fi
launcher=(numactl --interleave=all)
"${launcher[@]}" true 2> /dev/null || launcher=()
[[ $1 == mongod ]] || exec "${launcher[@]}" "$@"

for variable in MONGO_INITDB_ROOT_{USERNAME,PASSWORD}; do
    file=${variable}_FILE
    [[ -n ${!file:-} ]] || continue
    [[ -z ${!variable:-} ]] || fail "set either $variable or $file"
    value=$(< "${!file}")
    export "$variable=$value"
done
root=${MONGO_INITDB_ROOT_USERNAME:+yes}
[[ $root == "${MONGO_INITDB_ROOT_PASSWORD:+yes}" ]] ||
    fail "set both MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD, or neither"

# Index the options, and collect those that also apply to the temporary server.
declare -A given
temporary=()
option=mongod
for word in "$@"; do
    [[ $word != -* ]] || option=${word%%=*}
    given[$option]=${word#"$option="}
    case $option in
        --auth | --keyFile | --bind_ip | --bind_ip_all | --port | --logpath | --logappend | --tlsMode) ;;
        --replSet) [[ -n $root ]] || temporary+=("$word") ;;
        *) temporary+=("$word") ;;
    esac
done
data=/data/db
[[ -z ${given[--configsvr]:-} ]] || data=/data/configdb
data=${given[--dbpath]:-$data}

scripts=()
for script in /docker-entrypoint-initdb.d/*; do
    case $script in *.sh | *.js) scripts+=("$script") ;; esac
done

if [[ -n $root${scripts[*]} && ! -e $data/WiredTiger && ! -e $data/journal && ! -e $data/storage.bson ]]; then
    [[ -z ${given[--config]:-} ]] || fail "this stand-in image cannot initialise a database with --config: use options"
    [[ -z ${given[--tlsCertificateKeyFile]:-} ]] || temporary+=(--tlsMode allowTLS)
    "${launcher[@]}" "${temporary[@]}" --bind_ip 127.0.0.1 --logpath /proc/$$/fd/1 --logappend --fork
    [[ -z $root ]] || mongosh --quiet admin --eval 'db.createUser({roles: ["root"],
        user: process.env.MONGO_INITDB_ROOT_USERNAME, pwd: process.env.MONGO_INITDB_ROOT_PASSWORD})'
    export MONGO_INITDB_DATABASE=${MONGO_INITDB_DATABASE:-test}
    for script in "${scripts[@]}"; do
        echo "running $script"
        # shellcheck source=/dev/null
        if [[ $script == *.js ]]; then mongosh --quiet "$MONGO_INITDB_DATABASE" "$script"; else . "$script"; fi
    done
    mongod --dbpath "$data" --shutdown
fi

[[ -z $root || -n ${given[--auth]:-} ]] || set -- "$@" --auth
if [[ -z ${given[--bind_ip]:-}${given[--bind_ip_all]:-} ]] && ! grep -qs '^[^#]*bindIp' "${given[--config]:-}"; then
    set -- "$@" --bind_ip_all
fi
unset MONGO_INITDB_DATABASE MONGO_INITDB_ROOT_{USERNAME,PASSWORD}{,_FILE}
exec "${launcher[@]}" "$@"
