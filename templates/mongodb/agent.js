// Configures the local member. MongoDB itself elects the primary. This is one long-running process, because mongosh
// needs seconds to start.
const fs = require("fs");
const http = require("http");
const {setTimeout: sleep} = require("timers/promises");
const proxy = require("/scripts/proxy.js");
const desiredReplicas = require("/scripts/replicas.js");

const {NAME, NAMESPACE, OPLOG_SIZE, POD} = process.env;
const ordinal = Number(POD.split("-").pop());
const waitingFile = "/run/mongodb/waiting";
const maxLagSeconds = 30;  // An idle primary writes every 10 s
const electionMillis = 30000;
const removalMillis = 120000;  // Leaves a minute of the grace period for the shutdown
const read = path => fs.readFileSync(path, "utf8");
const ordinals = () => [...Array(Number(read("/scripts/replicas"))).keys()];
const host = n => `${NAME}-${n}.${NAME}-pods.${NAMESPACE}.svc`;
const member = n => ({_id: n, host: `${host(n)}:27017`});

let connection, hello, released, joined, loadedCertificate, appliedUsers, checkedSize, catchUpTo, stopping, resizedOplog;
let lastPrimary = performance.now();

const electionFailed = () => !hello?.primary && performance.now() - lastPrimary > electionMillis;

async function run(command, database = "admin") {
  if (!connection) throw new Error("mongod is not running yet");
  // The driver ignores its timeouts if it writes to a socket that has just closed
  let timer;
  const deadline = new Promise((_, reject) => timer = setTimeout(reject, 35000, new Error("mongod did not respond")));
  const response = connection.getSiblingDB(database).runCommand(command);
  return Promise.race([response, deadline]).finally(() => clearTimeout(timer));
}

// Unlike replSetGetConfig, this distinguishes a missing configuration from one that is not loaded yet.
const storedConfig = async () => (await run({find: "system.replset"}, "local")).cursor.firstBatch[0];

// A member is new until mongod first runs on its volume, and then empty until it joins a set.
async function state() {
  if (fs.existsSync(waitingFile) || (released && !connection)) return "new";
  if (!await storedConfig()) return "empty";
  return hello?.isWritablePrimary ? "primary" : hello?.setName ? "member" : "starting";
}

const stateOf = n => new Promise(resolve => {
  const request = http.get(`http://${host(n)}:8080/state`, {signal: AbortSignal.timeout(5000)}, response => {
    response.once("data", body => resolve(response.statusCode === 200 ? String(body) : "down"));
  });
  request.on("error", () => resolve("down"));
});
const states = () => Promise.all(ordinals().map(stateOf));

// Returns the report on writes, unless this member has no usable data.
function writes(members) {
  if (hello?.isWritablePrimary) return "Accepted";
  if (hello?.primary) return "Replica";
  if (!hello?.secondary) return undefined;
  const absent = members.filter(m => !m.health).map(m => m.name.split(".")[0]);
  if (absent.length * 2 < members.length) return "NoPrimary the members have not elected one yet";
  return `MembersMissing an election needs a majority, but these members do not respond: ${absent.join(", ")}`;
}

async function ready(output) {
  if (!ordinals().includes(ordinal)) throw new Error("not a member: scale with `stead new --replicas`");
  if (fs.existsSync(waitingFile)) throw new Error("the volume is empty: waiting for a primary, or for all members");
  const {members} = await run({replSetGetStatus: 1});
  const report = writes(members);
  if (report) output.push(`stead.dev/writes: ${report}`);
  const self = members.find(m => m.self), primary = members.find(m => m.stateStr === "PRIMARY");
  if (self.stateStr === "STARTUP2") throw new Error("this member is copying the data");
  if (self !== primary && self.stateStr !== "SECONDARY") throw new Error(`this member's state is ${self.stateStr}`);
  if (!hello?.primary && (!joined || electionFailed())) {
    const size = (Math.max(...members.map(m => m._id)) + 1) | 1;  // The next odd number
    throw new Error(size <= ordinals().length ? "there is no primary"
      : "there is no primary, because members stopped before their removal: "
        + `run \`stead new mongodb ${NAME} -n ${NAMESPACE} --replicas ${size} --apply\`, then scale down again`);
  }
  const lag = primary ? (primary.optimeDate - self.optimeDate) / 1000 : 0;
  if (lag > maxLagSeconds) throw new Error(`this member lags behind the primary by more than ${maxLagSeconds}s`);
  if (!joined) {
    catchUpTo ??= primary?.optime.ts;
    if (!catchUpTo || self.optime.ts.lessThan(catchUpTo)) throw new Error("this member is catching up");
    if ((await storedConfig()).members.find(m => m._id === ordinal).newlyAdded) throw new Error("no vote yet");
    if ((await run({usersInfo: {forAllDBs: true}})).users.length < 2) throw new Error("the users do not exist yet");
    joined = true;
  }
  return "ready";
}

// An empty member votes for any candidate. If the member with the newest writes were down, they would be rolled back.
async function startEmptyMember() {
  if (!fs.existsSync(waitingFile)) return;
  const all = await states();
  const absent = all.findIndex(state => !["new", "empty", "member"].includes(state));
  if (absent >= 0 && !all.includes("primary")) throw new Error(`waiting for ${NAME}-${absent} or a primary`);
  fs.rmSync(waitingFile);
  released = true;
}

async function configureSet() {
  if (!hello) return;
  if (!hello.setName) {
    const config = await storedConfig();
    if (!config && ordinal === 0 && (await states()).every(state => state === "empty")) {
      await run({replSetInitiate: {_id: NAME, members: ordinals().map(member)}});
      console.log("Initiated the replica set");
    } else if (config?.members.every(m => m.host !== member(m._id).host)) {
      const members = config.members.map(({newlyAdded, ...m}) => ({...m, ...member(m._id)}));
      await run({replSetReconfig: {...config, members}, force: true});
      console.log("Renamed the members of a copy from another namespace");
    }
  } else if (ordinal === 0 && hello.secondary && !hello.primary && Number(hello.lastWrite.opTime.t) < 1) {
    await run({replSetStepUp: 1});  // The first election need not wait for a timeout
  } else if (hello.isWritablePrimary) {
    await scale();
  }
}

// MongoDB accepts one change of the voting members at a time.
async function scale() {
  const size = `${ordinals().length} in version ${hello.setVersion}`;
  if (size === checkedSize && !stopping) return;
  const replicas = await desiredReplicas();
  const {config} = await run({replSetGetConfig: 1});
  // Unreachable members are removed first, which preserves the majority, and the primary last
  const order = m => m.self ? 2 : m.health;
  const [surplus] = (await run({replSetGetStatus: 1})).members.filter(m => m._id >= replicas)
    .sort((a, b) => order(a) - order(b));
  if (surplus?.self) {
    await run({replSetStepDown: 15});
    return;
  }
  const missing = [...Array(replicas).keys()].find(n => !config.members.some(m => m._id === n));
  if (!surplus && missing === undefined) {
    checkedSize = size;
    return;
  }
  const members = surplus ? config.members.filter(m => m._id !== surplus._id) : [...config.members, member(missing)];
  await run({replSetReconfig: {...config, members, version: config.version + 1}, maxTimeMS: 20000});
  console.log(`The set has ${members.length} members`);
}

// Delays the shutdown while the set shrinks, because each removal needs a majority of the previous members.
async function stop() {
  if (!hello?.setName) return "not a member";
  stopping = true;
  const deadline = performance.now() + removalMillis;
  for (; performance.now() < deadline; await sleep(500)) {
    const replicas = await desiredReplicas().catch(() => ordinals().length);
    const ids = (await storedConfig()).members.map(m => m._id);
    if (!ids.includes(ordinal) || ids.every(id => id < replicas)) return "ready to stop";
    if (electionFailed()) break;
  }
  throw new Error("the surplus members were not removed");
}

const findPrimary = async () =>
  (await Promise.all(ordinals().filter(n => n !== ordinal).map(stateOf))).includes("primary") ? "elsewhere" : "unknown";

// A member cannot catch up once the others have dropped the oplog that it needs. start.sh then empties its volume.
async function restartStaleMember() {
  if (!hello?.primary || hello.secondary || hello.isWritablePrimary) return;
  if (!(await run({replSetGetStatus: 1})).tooStale) return;
  fs.writeFileSync("/run/mongodb/unusable", "too stale");
  await run({shutdown: 1, timeoutSecs: 0});
}

// mongod reads this setting only when it creates the oplog.
async function resizeOplog() {
  if (!OPLOG_SIZE || !joined || resizedOplog) return;
  await run({replSetResizeOplog: 1, size: Number(OPLOG_SIZE)});
  resizedOplog = true;
}

async function applyUsers() {
  if (!hello?.isWritablePrimary) return;
  const version = fs.realpathSync("/credentials/..data");  // All keys must come from one version of the Secret
  const secret = key => read(`${version}/${key}`);
  const users = [
    ["admin", "admin", secret("admin-password"), ["root"]],
    [secret("database"), secret("username"), secret("password"), ["readWrite", "dbAdmin"]],
  ];
  const desired = JSON.stringify([users, hello.electionId]);
  if (desired === appliedUsers) return;
  for (const [database, user, pwd, roles] of users) {
    const exists = (await run({usersInfo: user}, database)).users.length > 0;
    const command = exists ? {updateUser: user, pwd} : {createUser: user, pwd, roles};
    await run({...command, writeConcern: {w: "majority", wtimeout: 20000}}, database);
  }
  // A restore sets this key if its data has the user that `username` has replaced since
  const revoked = fs.existsSync(`${version}/revoked-username`) && secret("revoked-username");
  if (revoked && users.every(([, user]) => user !== revoked)) {
    const exists = (await run({usersInfo: revoked}, secret("database"))).users.length > 0;
    if (exists) await run({dropUser: revoked, writeConcern: {w: "majority", wtimeout: 20000}}, secret("database"));
  }
  appliedUsers = desired;
  console.log("Applied the passwords");
}

async function loadCertificate() {
  const pem = read("/tls/tls.key") + read("/tls/tls.crt");
  const desired = pem + read("/tls/ca.crt");
  if (!hello || desired === loadedCertificate) return;
  fs.writeFileSync("/run/mongodb/tls.new", pem, {mode: 0o600});
  fs.renameSync("/run/mongodb/tls.new", "/run/mongodb/tls.pem");
  await run({rotateCertificates: 1});
  loadedCertificate = desired;
  console.log("Loaded the certificate");
}

// Logs in with the members' key, which works before any user exists, and even if the certificate has expired.
async function watchMember(connect) {
  if (fs.existsSync(waitingFile)) return;
  connection ??= await connect(`mongodb://__system:${read("/run/mongodb/key").trim()}@127.0.0.1/local`
    + "?directConnection=true&readPreference=nearest&tls=true&tlsAllowInvalidCertificates=true&socketTimeoutMS=30000");
  try {
    // The server responds early when its own role changes or an election starts, but not when another member wins
    for (let wait = 50; ; wait = hello.primary ? 50 : Math.min(wait + 10, 1000)) {
      const maxAwaitTimeMS = hello?.setName && !hello.primary ? wait : 2000;
      hello = await run({hello: 1, ...hello && {topologyVersion: hello.topologyVersion, maxAwaitTimeMS}});
      proxy.setPrimary(hello.primary);
      if (hello.primary) lastPrimary = performance.now();
    }
  } finally {
    hello = joined = catchUpTo = undefined;
    proxy.setPrimary(undefined);
  }
}

module.exports = connect => {
  const handlers = {"/ready": ready, "/stop": stop, "/primary": findPrimary};
  http.createServer((request, response) => {
    const output = [];
    const respond = (status, text) => response.writeHead(status).end([...output, text].join("\n"));
    (handlers[request.url] ?? state)(output).then(text => respond(200, text), error => respond(503, error.message));
  }).listen(8080);
  // Each task repeats independently, and logs an error once.
  const tasks =
    [watchMember, startEmptyMember, restartStaleMember, configureSet, resizeOplog, applyUsers, loadCertificate];
  return Promise.all(tasks.map(async task => {
    for (let previous; ; await sleep(1000)) {
      const failure = await task(connect).catch(String);
      if (failure && failure !== previous) console.log(`${failure} (${task.name})`);
      previous = failure;
    }
  }));
};
