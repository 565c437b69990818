set: mongodb
client: mongo:7
functions: |
  all='mongodb://mongodb-0.mongodb,mongodb-1.mongodb,mongodb-2.mongodb/test?replicaSet=rs0&socketTimeoutMS=10000'
  on() { timeout 60 mongosh "mongodb://$1.mongodb/test?readPreference=nearest" --quiet --eval "$2"; }
setup: |
  on mongodb-0 'db.hello().setName ||
    rs.initiate({_id: "rs0", members: [0, 1, 2].map(n => ({_id: n, host: "mongodb-" + n + ".mongodb"}))})' &&
    timeout 60 mongosh "$all" --quiet --eval 'db.ready.insertOne({}, {writeConcern: {w: 3}})'
# mongosh takes seconds to start, so one process does all writes.
write: |
  if [ ! -p /tmp/words ]; then
    mkfifo /tmp/words /tmp/results
    exec 7<> /tmp/words 8<> /tmp/results
    URI=$all mongosh --nodb --quiet --eval '
      const words = fs.openSync("/tmp/words"), buffer = Buffer.alloc(64);
      let database;
      for (;;) {
        const word = buffer.toString("utf8", 0, fs.readSync(words, buffer)).trim();
        let result = "ok";
        try {
          if (!database) database = connect(process.env.URI);
          database.written.insertOne({_id: word});
        } catch (error) {
          result = "failed";
        }
        fs.appendFileSync("/tmp/results", result + "\n");
      }' >&2 &
  fi
  echo "w$n" >&7
  read -r result <&8
  test "$result" = ok
read: on "$member" 'db.written.distinct("_id").join("\n")'
isPrimary: test "$(on "$member" 'db.hello().isWritablePrimary')" = true
cases:
- {fault: first-start, member: "0", at: 'Opening WiredTiger'}
- {fault: first-start, member: "1", at: 'createCollection'}
- {fault: kill, member: primary}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-volume}
- {fault: lose-volume-stopped}
