// Tests the client's guarantees against a real cluster, including leader failures, restores and
// data loss.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as sdk from "../dist/index.js";
import { RealCluster } from "./real.js";
import { chooser, failure, reaches, rollout, tempDir, test, until } from "./support.js";

const { Txn, VersionConflict } = sdk;
const { deepEqual, equal, ok } = assert;
const env = "production";

test("round-trips numbers, dates, pages and large values", async (t) => {
  const client = (await (await RealCluster.start(t)).ready()).connect();
  const value = { price: new sdk.JsonText("1.10"), seed: 2n ** 70n, ["__proto__"]: { admin: true } };
  const first = await client.set("n", "k", value);
  ok(Math.abs(first.createdAt - Date.now()) < 3_600_000);
  deepEqual(first.value, { price: 1.1, seed: String(2n ** 70n), ["__proto__"]: { admin: true } });
  await client.set("n", "k", 2);
  const restored = await client.rollback("n", "k", 1);
  equal(restored.text, '{"price":1.10,"seed":1180591620717411303424,"__proto__":{"admin":true}}');
  const versions = [];
  const history = client.paginate((cursor) => client.history("n", "k", { limit: 2, cursor }));
  for await (const { version } of history) versions.push(version);
  deepEqual(versions, [3, 2, 1]);
  await failure(client.set("n", "large", "x".repeat(1 << 20)), sdk.PayloadTooLarge);
  const escapes = '"'.repeat(500_000);
  equal((await client.set("n", "large", escapes)).value, escapes);
});

test("applies and delivers each write exactly once across leader failures", async (t) => {
  const nodes = await (await RealCluster.start(t, 3)).ready();
  const client = nodes.connect();
  const watch = nodes.connect().watch("n", { fromRevision: 1 });
  const watched = Promise.all(Array.from({ length: 40 }, () => watch.next()));
  const live = await nodes.live("n");
  const written = [];
  for (let number = 1; number <= 40; number++) {
    const leader = number % 15 === 0 && (await nodes.leader());
    const [{ revision }] = await Promise.all([client.set("n", "k", number), leader && leader.kill()]);
    written.push([revision, number]);
    equal((await client.get("n", "k")).value, number, "the next read should see the write");
    await reaches(live, revision);
    equal(live.values.k, number);
    if (leader) leader.start();
  }
  deepEqual((await watched).map(({ value }) => [value.revision, value.entry.version]), written);
});

test("running clients pick up a restore and keep their values if the cluster is wiped", async (t) => {
  const nodes = await (await RealCluster.start(t)).ready();
  const [backup, cacheFile] = [join(tempDir(t), "backup"), join(tempDir(t), "cache")];
  const client = nodes.connect();
  const restartFrom = async (from) => {
    await nodes.kill();
    nodes.nodes[0].loseDisk(from);
    nodes.start();
  };
  await client.set("n", "k", "backed up");
  const response = await fetch(`http://${nodes.endpoints[0]}/api/v1/admin/backup`, { method: "POST" });
  writeFileSync(backup, Buffer.from(await response.arrayBuffer()));
  for (let number = 0; number < 5; number++) await client.set("n", "k", number);
  const watch = client.watch("n", { fromRevision: client.revision });
  await watch.next();
  const live = await nodes.live("n", { cacheFile });
  equal(live.values.k, 4);

  await restartFrom(backup);
  await until(() => live.values.k === "backed up");
  await failure(watch.next(), sdk.RevisionCompacted, /restored/);
  equal((await client.get("n", "k")).value, "backed up");

  await restartFrom(undefined);
  await until(() => /different cluster/.test(live.lastError));
  const restarted = await nodes.live("n", { cacheFile });
  deepEqual([live.values.k, restarted.values.k, restarted.source], ["backed up", "backed up", "cache"]);
  await client.set("n", "k", "imported");
  await until(() => [live, restarted].every(({ values, lastError }) => values.k === "imported" && !lastError));
});

test("layered live config matches the server's resolve result", async (t) => {
  const nodes = await (await RealCluster.start(t)).ready();
  const client = nodes.connect();
  const choose = chooser(1);
  const live = await nodes.live("near,far", { env: "edge" });
  for (let step = 0; step < 80; step++) {
    const at = [choose("near", "far"), choose("a", "__proto__", "rollout/a")];
    const options = { env: choose("base", "production", "edge") };
    let { revision } = await client.set(...at, choose(step, 2n ** 60n + BigInt(step), { share: step }), options);
    if (choose(true, false)) revision = await client.delete(...at, options).then(() => revision + 1);
    await reaches(live, revision);
    const { values, namespaces, sources, versions } = await client.resolve("near,far", { env: "edge" });
    deepEqual(live.values, values, `step ${step}`);
    for (const key in values) equal(live.snapshot.variant(key), `${namespaces[key]}:${sources[key]}@${versions[key]}`);
  }
});

test("rollout assignment matches the server", async (t) => {
  const nodes = await (await RealCluster.start(t)).ready();
  const client = nodes.connect();
  await client.set("n", "k", "old");
  await client.set("n", "rollout/k", rollout("new", 50));
  const live = await nodes.live("n");
  const seen = new Set();
  for (let user = 0; user < 30; user++) {
    const request = { method: "POST", headers: { "content-type": "application/json" } };
    const url = `http://${nodes.endpoints[0]}/api/v1/openfeature/n/base/ofrep/v1/evaluate/flags/k`;
    const response = await fetch(url, { ...request, body: JSON.stringify({ context: { targetingKey: `${user}` } }) });
    const { value, variant } = await response.json();
    deepEqual([live.valuesFor(user).k, live.snapshotFor(user).variant("k")], [value, variant]);
    seen.add(value);
  }
  equal(seen.size, 2);
});

test("creates, previews and approves a proposal", async (t) => {
  const [token, tokenFile] = [`lcm_${"7".repeat(48)}`, join(tempDir(t), "token")];
  writeFileSync(tokenFile, token, { mode: 0o600 });
  const nodes = await RealCluster.start(t, 1, ["--ban-failures=0", `--bootstrap-token-file=${tokenFile}`]);
  const connectAs = async (name, action) =>
    nodes.connect({ token: await nodes.admit(token, { name }, ["read", action]) });
  const [ada, ben] = [await connectAs("ada", "propose"), await connectAs("ben", "approve")];
  const evals = await connectAs("evals", "approve");
  await nodes.connect({ tokenFile }).set("shop/.changes", "rule", { approvals: 1, checks: ["evals"] });
  const propose = (limit) => {
    const txn = new Txn().compare("shop", "other", 0, { env });
    txn.success.set("shop", "limit", limit, { env });
    return ada.propose(txn, "more");
  };
  const [change, late] = [await propose(2), await propose(3)];
  deepEqual([change.proposedBy, change.waitsFor, change.compare[0].key], ["ada", ["evals", "1 approval"], "other"]);
  deepEqual((await ben.changes("shop", { env })).items.map(({ id }) => id), [change.id, late.id].sort());
  deepEqual((await ben.changes()).items.map(({ id }) => id).sort(), [change.id, late.id].sort());
  const after = await ben.resolve("acme,shop", { env, change: change.id });
  deepEqual([after.values, after.namespaces], [{ limit: 2 }, { limit: "shop" }]);
  await failure(ada.decide("shop", change.id, { env, approve: true }), sdk.PermissionDenied);
  const { approvals } = await ben.decide("shop", change.id, { env, approve: true, comment: "fine" });
  deepEqual([approvals[0].name, approvals[0].comment], ["ben", "fine"]);
  const done = await evals.decide("shop", change.id, { env, approve: true });
  deepEqual([done.state, (await ben.get("shop", "limit", { env })).revision], ["done", done.revision]);
  deepEqual((await ben.change("shop", late.id, { env })).outdated, ["limit"]);
  await failure(ben.decide("shop", late.id, { env, approve: true }), VersionConflict);
  equal((await ben.decide("shop", late.id, { env, approve: false })).decision, "declined by ben");
});
