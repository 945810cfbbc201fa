// Tests for private CAs, client certificates and certificate rotation.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { join } from "node:path";
import { Client, NotSent, PermissionDenied, Unauthenticated } from "../dist/index.js";
import { Cluster } from "./fake.js";
import { RealCluster } from "./real.js";
import { failure, ownIp, reaches, rollout, run, script, tempDir, test, text } from "./support.js";

/** Creates a CA, a server certificate for `host` and a client certificate. */
async function createCertificates(home, host) {
  const file = (name) => join(home, name);
  const make = (name, ...more) => {
    const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", file(`${name}.key`)];
    return run("openssl", ["req", "-x509", ...key, "-subj", `/CN=${name}`, "-out", file(`${name}.pem`), ...more]);
  };
  await make("ca");
  const signed = ["-CA", file("ca.pem"), "-CAkey", file("ca.key"), "-addext", "basicConstraints=CA:FALSE"];
  await make("node", ...signed, "-addext", `subjectAltName=IP:${host}`);
  await make("app", ...signed, "-addext", "subjectAltName=DNS:app");
  return { caFile: file("ca.pem"), certificateFile: file("app.pem"), keyFile: file("app.key") };
}

async function startTlsCluster(t) {
  const [home, host] = [tempDir(t), ownIp()];
  const tls = await createCertificates(home, host);
  const files = () => ({ ca: text(tls.caFile), cert: text(home, "node.pem"), key: text(home, "node.key") });
  const serve = (listener) => createServer({ ...files(), requestCert: true }, listener);
  return { home, host, tls, nodes: await Cluster.start(t, { host, createServer: serve }) };
}

test("new connections use rotated certificates", async (t) => {
  const { home, host, tls, nodes } = await startTlsCluster(t);
  const client = nodes.connect({ tls });
  await client.set("n", "k", 1);
  const live = await nodes.live("n", {}, client);
  await createCertificates(home, host);
  nodes.stop();
  await nodes.start();
  await reaches(live, (await client.set("n", "k", 2)).revision);
  writeFileSync(tls.certificateFile, "half");
  nodes.stop();
  await nodes.start();
  assert.equal((await client.get("n", "k")).value, 2, "should keep using the last valid certificate");
});

test("the last report of an exiting process uses the client's token and certificates", async (t) => {
  const { tls, nodes } = await startTlsCluster(t);
  nodes.put("n", "k", "old");
  nodes.change({ namespace: "n", key: "rollout/k", value: rollout("new"), rollout_guarded: true });
  await script(`const client = new sdk.Client("${nodes.endpoints}", ${JSON.stringify({ tls, token: "t" })});
    await sdk.LiveConfig.start(client, "n");
    process.exit();`);
  const [{ body, headers }, { method }] = nodes.reports.slice(-2);
  assert.deepEqual([JSON.parse(body).exit, headers.authorization, method], ["expected", "Bearer t", "DELETE"]);
});

test("the TLS variables apply to explicit endpoints", async (t) => {
  const { tls, nodes } = await startTlsCluster(t);
  const { env } = process;
  t.defer(() => (process.env = env));
  process.env = {
    LLM_CONFIG_TLS_CA: tls.caFile,
    LLM_CONFIG_TLS_CERT: tls.certificateFile,
    LLM_CONFIG_TLS_KEY: tls.keyFile,
  };
  assert.throws(() => new Client("http://127.0.0.1:1"), /cannot be used with TLS.*LLM_CONFIG_TLS_CA/);
  const client = new Client(`${nodes.endpoints}`.replaceAll(/https?:\/\//g, ""), { token: "t" });
  await client.set("n", "k", 1).finally(() => client.close());
  assert.equal(nodes.writes()[0].headers.authorization, "Bearer t");
});

test("reads the token variables only if no endpoints are passed", async (t) => {
  const { home, tls, nodes } = await startTlsCluster(t);
  const { env } = process;
  t.defer(() => (process.env = env));
  process.env = {};
  assert.throws(() => new Client(), /^InvalidOption: .*set LLM_CONFIG_ENDPOINTS/);
  process.env = {
    LLM_CONFIG_ENDPOINTS: `${nodes.endpoints}\r`,
    LLM_CONFIG_TOKEN: "variable\r",
    LLM_CONFIG_TLS_CA: tls.caFile,
    LLM_CONFIG_TLS_CERT: tls.certificateFile,
    LLM_CONFIG_TLS_KEY: tls.keyFile,
  };
  const clients = [new Client(), new Client(undefined, { token: "option" }), nodes.connect({ tls })];
  writeFileSync((process.env.LLM_CONFIG_TOKEN_FILE = join(home, "token")), "\ufefffile\r\n");
  assert.throws(() => new Client(), /both set; unset one/);
  process.env.LLM_CONFIG_TOKEN = "";
  for (const client of [...clients, new Client()]) await client.set("n", "k", 1).finally(() => client.close());
  const sent = nodes.writes().map(({ headers }) => headers.authorization);
  assert.deepEqual(sent, ["Bearer variable", "Bearer option", undefined, "Bearer file"]);
});

test("sends nothing to an untrusted server", async (t) => {
  const { nodes, tls } = await startTlsCluster(t);
  const [plain, wrongHost] = [await Cluster.start(t), await Cluster.start(t, { createServer: nodes.createServer })];
  const set = (cluster, files) => cluster.connect({ tls: files, timeoutMs: 3000 }).set("n", "k", 1);
  await Promise.all([
    failure(set(nodes, {}), NotSent, /tls\.caFile/),
    failure(set(wrongHost, tls), NotSent, /altnames/),
    failure(set(plain, tls), NotSent, /is TLS enabled on the server/),
  ]);
  assert.deepEqual([nodes, plain, wrongHost].flatMap(({ requests }) => requests), []);
});

test("errors identify the invalid TLS file", async (t) => {
  const home = tempDir(t);
  const tls = await createCertificates(home, ownIp());
  for (const [overrides, pattern] of [
    [{ caFile: tls.keyFile }, /tls\.caFile: .*no certificate/],
    [{ caFile: join(home, "none") }, /tls\.caFile: .*ENOENT/],
    [{ caFile: text(tls.keyFile) }, /tls\.caFile: must be a file path, not the file's contents$/],
    [{ certificateFile: undefined }, /requires certificateFile/],
    [{ keyFile: undefined }, /tls\.keyFile: .*app\.pem/],
    [{ keyFile: join(home, "node.key") }, /tls\.keyFile: .*node\.key/],
  ]) {
    assert.throws(() => new Client("a:1", { tls: { ...tls, ...overrides } }), pattern);
  }
});

test("authenticates to a real node with a client certificate", async (t) => {
  const [home, host] = [tempDir(t), ownIp()];
  const tls = await createCertificates(home, host);
  const token = `lcm_${"7".repeat(48)}`;
  writeFileSync(join(home, "token"), token, { mode: 0o600 });
  const files = { "tls-cert": "node.pem", "tls-key": "node.key", "tls-client-ca": "ca.pem" };
  const options = Object.entries({ ...files, "bootstrap-token-file": "token" });
  const flags = ["--ban-failures=0", ...options.map(([name, file]) => `--${name}=${join(home, file)}`)];
  const nodes = await RealCluster.start(t, 1, flags, host);
  const caOnly = { caFile: tls.caFile };
  await nodes.admit(token, { name: "app", certificate: "app" }, ["read"], text(tls.caFile));
  await nodes.connect({ token, tls: caOnly }).set("n", "k", 1);
  const client = nodes.connect({ tls });
  assert.equal((await nodes.live("n", {}, client)).values.k, 1);
  await failure(client.set("n", "k", 2), PermissionDenied);
  await failure(nodes.connect({ tls: caOnly }).get("n", "k"), Unauthenticated);
});
