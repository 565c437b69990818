// Forwards the write Service's connections to the primary, without decrypting them. A Service that selected the
// primary's pod would not suffice: mongod keeps its connections open when it becomes a secondary.
const net = require("net");
const {setTimeout: sleep} = require("timers/promises");
const sockets = new Set();
let primary;

// Resets the connection. After an orderly close, the Node.js driver can write to the socket and then wait forever.
const abort = socket => socket.readyState === "open" ? socket.resetAndDestroy() : socket.destroy();

const options = {noDelay: true, keepAlive: true, keepAliveInitialDelay: 60000};
const server = net.createServer(options, async client => {
  client.on("error", () => {});
  // A handover takes less time than drivers wait after a failed connection
  for (let attempt = 0; !primary && attempt < 40; attempt++) await sleep(50);
  if (!primary || client.destroyed) return abort(client);
  const member = net.connect({...options, host: primary.split(":")[0], port: 27017});
  for (const [from, to] of [[client, member], [member, client]]) {
    sockets.add(from);
    from.on("error", () => abort(to)).on("close", () => sockets.delete(from)).pipe(to);
  }
});
server.maxConnections = 2000;
server.listen(27018);

exports.setPrimary = address => {
  if (address === primary) return;
  console.log(`The primary is ${address ?? "unknown"}`);
  primary = address;
  sockets.forEach(abort);
};
