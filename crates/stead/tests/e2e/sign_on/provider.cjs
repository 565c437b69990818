// An OIDC provider on port 443, and a proxy on port 3128 that leads every tunnel to it.
// Prints one line with a token for each algorithm, and exits when its input is closed.
const crypto = require("node:crypto");
const { ISSUER: issuer, CERT: cert, KEY: key } = process.env;

const rsa = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });
const ec = (namedCurve) => crypto.generateKeyPairSync("ec", { namedCurve });
const pairs = { RS256: rsa, RS384: rsa, RS512: rsa, PS256: rsa, PS384: rsa, PS512: rsa, ES256: ec("P-256"), ES384: ec("P-384") };
const keys = Object.entries(pairs).map(([kid, pair]) => ({ ...pair.publicKey.export({ format: "jwk" }), kid }));
// A modulus with a leading zero, as some Java libraries write it.
keys[1].n = Buffer.concat([Buffer.of(0), Buffer.from(keys[1].n, "base64url")]).toString("base64url");

function token(alg) {
  const claims = { iss: issuer, aud: "stead", sub: "ann", groups: ["dba"], exp: Math.floor(Date.now() / 1000) + 3600 };
  const message = [{ alg, kid: alg }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const bits = alg.slice(2);
  const pss = alg.startsWith("PS") && { padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: bits / 8 };
  const options = { key: pairs[alg].privateKey, dsaEncoding: "ieee-p1363", ...pss };
  return `${message}.${crypto.sign(`sha${bits}`, Buffer.from(message), options).toString("base64url")}`;
}

const documents = { "/.well-known/openid-configuration": { issuer, jwks_uri: `${issuer}/keys` }, "/keys": { keys } };
const provider = require("node:https").createServer({ cert, key }, (request, response) => {
  response.end(JSON.stringify(documents[request.url]));
});
const proxy = require("node:http").createServer().on("connect", (_, socket) => {
  socket.write("HTTP/1.1 200 OK\r\n\r\n");
  provider.emit("connection", socket);
});
provider.listen(443, () => proxy.listen(3128, () => console.log(Object.keys(pairs).map(token).join(" "))));
process.stdin.on("end", () => process.exit()).resume();
