# shellcheck shell=bash
directory=/data/db
if [[ " $*" =~ \ --dbpath[=\ ]([^ ]+) ]]; then directory=${BASH_REMATCH[1]}; fi
begin "$directory" WiredTiger
NEW_PASSWORD=$(value MONGO_INITDB_ROOT_PASSWORD)
export NEW_PASSWORD=${NEW_PASSWORD:-$(head -c 18 /dev/urandom | base64)} HOME=/tmp
# Without its options, the server needs no login. It listens only inside the pod
as_user mongodb mongod --dbpath "$directory" --bind_ip 127.0.0.1 --port 27099 --nounixsocket > /dev/null &
process=$!
run() { mongosh --quiet --port 27099 admin --eval "$1"; }
until run 'db.version()' > /dev/null 2>&1; do kill -0 $process && sleep 0.5 || exit 1; done
run 'for (const found of db.system.users.find({db: {$ne: "$external"}}).toArray()) {
  db.getSiblingDB(found.db).changeUserPassword(found.user, process.env.NEW_PASSWORD)
}'
run 'db.shutdownServer()' > /dev/null 2>&1 || true
wait $process
finish
