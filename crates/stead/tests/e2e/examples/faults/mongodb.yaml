set: mongodb
client: mongo:7.0.37
secrets: [mongodb-credentials, mongodb-tls]
# mongosh takes seconds to start, so one process in each client pod serves all requests.
functions: |
  request() {
    if [ ! -p /tmp/requests ]; then
      mkfifo /tmp/requests /tmp/results
      setsid mongosh --nodb --quiet --eval '
        const password = fs.readFileSync("/secrets/mongodb-credentials/password"), connections = {};
        const options = "tls=true&tlsCAFile=/secrets/mongodb-tls/ca.crt&socketTimeoutMS=10000";
        // A blocking read would keep the driver from noticing closed connections.
        (async () => { for (;;) {
          const [host, mode, action, word] = (await fs.promises.readFile("/tmp/requests", "utf8")).trim().split(" ");
          let result = "ok ";
          try {
            const url = `mongodb://app:${password}@${host}/app?${options}&${mode}`;
            if (!connections[url]) connections[url] = connect(url);
            // The driver ignores its timeouts if it writes to a socket that has just closed.
            if (action == "write") await new Promise((resolve, reject) => {
              setTimeout(reject, 35000, "no response");
              (async () => { connections[url].written.insertOne({_id: word}); })().then(resolve, reject);
            });
            if (action == "read") result += connections[url].written.distinct("_id");
            if (action == "primary") result += connections[url].hello().isWritablePrimary;
          } catch (error) {
            result = String(error);
          }
          fs.writeFileSync("/tmp/results", result);
        } })()' < /dev/null > /tmp/log 2>&1 &
    fi
    echo "$@" > /tmp/requests
    result=$(cat /tmp/results)
    echo "$result"
    test "${result%% *}" = ok
  }
  on() { request "$1.mongodb-pods.default" 'directConnection=true&readPreference=nearest' "$2"; }
# Alternates between a client that discovers the members and one that knows only the Service, as outside clients do.
# Each must succeed before the other continues.
write: |
  request mongodb "${mode:=replicaSet=mongodb}" write "w$n" >&2 || return
  case $mode in replicaSet*) mode=directConnection=true ;; *) mode= ;; esac
read: on "$member" read
ready: on "$member" read
isPrimary: test "$(on "$member" primary)" = "ok true"
cases:
- {fault: first-start, member: "0", at: 'Opening WiredTiger'}
- {fault: first-start, member: "0", at: 'replSetInitiate admin command'}
- {fault: first-start, member: "0", at: 'Initiated the replica set'}
- {fault: first-start, member: "1", at: 'createCollection'}
- {fault: kill, member: primary}
- {fault: kill, member: replica}
- {fault: restore}
- {fault: stop-all}
- {fault: kill-all}
- {fault: lose-volume, ci: true}
- {fault: lose-volume-stopped}
- {fault: lose-majority, member: replica, reports: MembersMissing, keeps: replicated}
