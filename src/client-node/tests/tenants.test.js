// Tests for multi-tenant live configs. See also tests/sdk-cases/tenants.txt.

import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { LiveTenants, RolloutConflict, Txn } from "../dist/index.js";
import { Pattern } from "../dist/tenants/layers.js";
import { Table } from "../dist/tenants/table.js";
import { Cluster, problem } from "./fake.js";
import { RealCluster } from "./real.js";
import { chooser, KEY, PYTHON, reaches, rollout, run, settings, tempDir, test, text, until } from "./support.js";

const { deepEqual, equal, ok } = assert;

async function start(nodes, options = {}, pattern = "t/*,n") {
  const live = await LiveTenants.start(nodes.connect(), pattern, { logger: { warn() {}, info() {} }, ...options });
  nodes.t.defer(() => live.close());
  return live;
}

function put(table, namespace, key, value) {
  const changes = new Map();
  table.pattern.collect(changes, { namespace, env: "base", key, text: JSON.stringify(value), version: 1 });
  table.apply(changes, table.revision + 1, "", "revision");
}

function tableOf(parse, tenants) {
  const table = new Table(new Pattern("t/*,n", "base"), { parse });
  put(table, "n", "model", "a");
  for (let number = 0; number < tenants; number++) put(table, `t/${number}`, "k", number);
  Array.from(table.sweep());
  return table;
}

test("changes only parse the affected tenants", () => {
  let parsed = 0;
  const table = tableOf(() => parsed++, 100);
  parsed = 0;
  put(table, "t/1", "k", "new");
  deepEqual([[...table.sweep()].length, parsed], [1, 1]);
  put(table, "n", "model", "b");
  for (let round = 0; round < 3; round++) deepEqual(table.snapshot("7").values, { k: 7, model: "b" });
  deepEqual([parsed, table.checkedRevision], [2, table.revision - 1]);
  Array.from(table.sweep());
  deepEqual([parsed, table.checkedRevision], [102, table.revision]);
});

test("a read leaves unused candidates to the sweep", () => {
  let parsed = 0;
  const table = tableOf((values) => (parsed++, settings(values)), 0);
  put(table, "n", "rollout/model", rollout(7, 0));
  parsed = 0;
  table.snapshot("x", "user");
  deepEqual([parsed, table.checkedRevision], [1, table.revision - 1]);
  Array.from(table.sweep());
  deepEqual([parsed, table.rejections().length], [2, 1]);
});

test("fetches an overridden secret when a deletion exposes it", async (t) => {
  for (const [namespace, isDenied] of [["n", false], ["t/x", false], ["n", true]]) {
    const nodes = await Cluster.start(t);
    nodes.change({ namespace, key: "k", value: "canary", secret: true });
    nodes.put(namespace, "k", "override", "production");
    if (isDenied) nodes.stub("/configs/", problem("PERMISSION_DENIED", 403));
    const live = await start(nodes, { env: "production", reveal: true });
    await reaches(live, nodes.put(namespace, "k", undefined, "production"));
    deepEqual([live.value("x").k, nodes.requestsTo("/configs/").length], ["canary", 1]);
  }
});

test("an invalid value doesn't hide an unchecked change", () => {
  for (const [first, second] of [["n", "n"], ["n", "t/0"], ["t/0", "t/0"]]) {
    const table = tableOf(settings, 1);
    put(table, first, "model", "rolled back");
    put(table, second, "model", 7);
    equal(table.snapshot("0").value.model, "rolled back");
  }
});

test("evicted tenants keep their last valid values", () => {
  const table = tableOf(settings, 20);
  put(table, "n", "large", "x".repeat(1e6));
  put(table, "n", "rollout/model", rollout("b"));
  put(table, "n", "model", 7);
  const snapshots = Array.from({ length: 20 }, (_, number) => table.snapshot(`${number}`, "user"));
  ok(table.snapshot("19", "user") === snapshots[19]);
  ok(snapshots.some((old, number) => table.snapshot(`${number}`, "user") !== old));
  equal(table.snapshot("0", "user").value.model, "b");
});

test("matches layered live configs across node failures", async (t) => {
  const nodes = await (await RealCluster.start(t, 3)).ready();
  const [client, choose, names] = [nodes.connect(), chooser(1), ["x", "x/y", "unknown"]];
  const tenants = await start(nodes, { env: "edge" }, "t/*,t,far");
  const lives = await Promise.all(names.map((name) => nodes.live(`t/${name},t,far`, { env: "edge" })));
  const content = ({ values, variant }) => Object.entries(values).map(([key, value]) => [key, value, variant(key)]);
  for (let step = 0; step < 60; step++) {
    const node = nodes.nodes[Math.floor(step / 20)];
    if (step % 20 === 5) await nodes.ready().then(node.kill);
    if (step % 20 === 15) node.start();
    const at = [choose("t/x", "t/x/y", "t", "far", "tx"), choose("a", "__proto__", "rollout/a", `k${step >> 3}`)];
    const env = choose("base", "production", "edge", "staging");
    try {
      await client.set(...at, step, { env });
      if (at[1].startsWith("k")) await client.startRollout(...at, "new", { env, steps: [50, 100] });
      else if (choose(true, false)) await client.delete(...at, { env });
    } catch (error) {
      if (!(error instanceof RolloutConflict)) throw error;
    }
    const { revision } = await client.set("far", "step", step);
    for (const live of [tenants, ...lives]) await reaches(live, revision);
    for (const user of [null, 1, 2]) {
      const actual = names.map((name) => content(tenants.snapshotFor(name, user)));
      deepEqual(actual, lives.map((live) => content(live.snapshotFor(user))), `step ${step}`);
    }
  }
});

const START_PYTHON = `
import sys
from llm_config import Client, LiveTenants
options = {"cache_file": sys.argv[2], "cache_key": bytes(range(32)), "reveal": True, "start_timeout": 60}
with LiveTenants(Client(sys.argv[1]), "t/*,n", parse=lambda values: values["model"] + "", **options) as live:
    print(live.value("1"))
`;

test("secrets and last valid values survive a restart, also in the Python SDK", async (t) => {
  const [keyFile, cacheFile] = [join(tempDir(t), "key"), join(tempDir(t), "cache")];
  writeFileSync(keyFile, Buffer.from(KEY).toString("base64"), { mode: 0o600 });
  const nodes = await (await RealCluster.start(t, 1, ["--auth=off", `--master-key-file=${keyFile}`])).ready();
  const [client, txn] = [nodes.connect(), new Txn()];
  for (let number = 0; number < 1100; number++) txn.success.set(`t/${number}`, "k", number);
  await client.commit(txn);
  await client.set("n", "model", "canary-shared", { secret: true });
  deepEqual((await start(nodes)).value("1"), { k: 1, model: "********" });
  const options = { parse: settings, reveal: true, cacheFile, cacheKey: KEY };
  const live = await start(nodes, options);
  for (const value of ["canary-own", 7]) {
    await reaches(live, (await client.set("t/1", "model", value, { secret: value !== 7 })).revision);
  }
  await live.close();
  assert.doesNotMatch(text(cacheFile), /canary/);
  equal((await run(process.env[PYTHON], ["-c", START_PYTHON, nodes.endpoints[0], cacheFile])).stdout, "canary-own\n");

  await nodes.kill();
  const offline = await start(nodes, { ...options, startTimeoutMs: 50 });
  deepEqual([offline.source, offline.names().length, [...offline.errors().keys()]], ["cache", 1100, ["1"]]);
  nodes.start();
  await until(() => offline.snapshot("2").source === "cluster" && !offline.lastError);
  deepEqual([offline.value("1").model, offline.value("2").model], ["canary-own", "canary-shared"]);
}, PYTHON);

test("follows a restore but not an empty cluster", async (t) => {
  const nodes = await (await RealCluster.start(t)).ready();
  const [client, backup] = [nodes.connect(), join(tempDir(t), "backup")];
  const restartFrom = (from) => nodes.kill().then(() => nodes.nodes[0].loseDisk(from)).then(nodes.start);
  await client.set("t/kept", "k", 1);
  const response = await fetch(`http://${nodes.endpoints[0]}/api/v1/admin/backup`, { method: "POST" });
  writeFileSync(backup, Buffer.from(await response.arrayBuffer()));
  await client.set("t/lost", "k", 1);
  const live = await start(nodes);
  await restartFrom(backup);
  await until(() => !live.has("lost"));
  await restartFrom(undefined);
  await until(() => /different cluster/.test(live.lastError));
  ok(live.has("kept"));
  await client.set("t/imported", "k", 1);
  await until(() => `${live.names()}` === "imported" && !live.lastError);
});

test("serves fallback values until the cluster has valid values, and never caches them", async (t) => {
  const nodes = await RealCluster.start(t);
  const client = nodes.connect();
  await client.set("t/x", "model", 1);
  await nodes.kill();
  const cacheFile = join(tempDir(t), "cache");
  const fallback = { n: { model: "canary" }, "t/x": { "prompt/p": { messages: [] } } };
  const live = await start(nodes, { fallback, cacheFile, parse: settings, startTimeoutMs: 3_600_000 });
  deepEqual([live.source, live.names(), live.prompt("x", "prompt/p").variant], ["fallback", ["x"], "fallback"]);
  deepEqual([await live.refresh(), existsSync(cacheFile)], [false, false]);
  nodes.start();
  await until(async () => !(await live.refresh()) && live.lastError.name === "ParseError");
  equal(live.value("x").model, "canary");
  await client.set("t/y", "model", "stored");
  ok(await live.refresh({ maxAgeMs: 0, timeoutMs: 60_000 }));
  deepEqual([live.source, live.value("y").model, live.lastError], ["cluster", "stored", undefined]);
  await live.close();
  assert.doesNotMatch(text(cacheFile), /canary/);
});
