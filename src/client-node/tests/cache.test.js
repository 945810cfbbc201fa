// Tests for cache files and offline startup.

import assert from "node:assert/strict";
import { createCipheriv, createHash } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import promises from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { dirname, join } from "node:path";
import { CacheFile } from "../dist/cache.js";
import { CacheError } from "../dist/index.js";
import { stateOf } from "../dist/state.js";
import { Cluster, silence } from "./fake.js";
import { failure, KEY, LIMIT_MS, tempDir, test, text } from "./support.js";

const { deepEqual, equal } = assert;

/** Starts a cluster, sets `k` to 0 and then 1, and saves a cache file. */
async function saved(t, options = {}) {
  const nodes = await Cluster.start(t);
  const cacheFile = join(tempDir(t), "cache");
  for (const value of [0, 1]) nodes.put("n", "k", value);
  await (await nodes.live("n", { cacheFile, ...options })).close();
  return { nodes, cacheFile };
}

test("uses a short startup timeout when a cache file exists", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  nodes.script(() => silence);
  // Longer than the test timeout.
  const client = nodes.connect({ timeoutMs: 4 * LIMIT_MS });
  equal((await nodes.live("n", { cacheFile }, client)).source, "cache");
});

test("detects corrupt cache files", async (t) => {
  for (const cacheKey of [undefined, KEY]) {
    const { cacheFile } = await saved(t, { cacheKey });
    const identity = { namespace: "n", env: "base", reveal: false };
    const load = (other) => new CacheFile(cacheFile, { ...identity, ...other }, cacheKey).load();
    const original = readFileSync(cacheFile);
    equal((await load()).state.entries.get("k").value, 1);
    for (const other of [{ namespace: "m" }, { env: "edge" }]) {
      await failure(load(other), CacheError, /saved for a different configuration|wrong key or namespace/);
    }
    for (let offset = 0; offset < original.length; offset++) {
      const flipped = original.map((byte, index) => (index === offset ? byte ^ [0x01, 0x20, 0x80][offset % 3] : byte));
      for (const corrupt of [flipped, original.subarray(0, offset)]) {
        writeFileSync(cacheFile, corrupt);
        await failure(load(), CacheError, /^ignoring cache file /);
      }
    }
    writeFileSync(cacheFile, original.toString("latin1").replace("cache 1 ", "cache 2 "), "latin1");
    await failure(load(), CacheError, /format "2"/);
  }
});

test("keeps the old file if saving fails", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  const before = text(cacheFile);
  nodes.put("n", "k", 2);
  const state = stateOf(await nodes.connect().resolve("n"));
  const rename = t.mock.method(promises, "rename", () => Promise.reject(new Error("no space")));
  syncBuiltinESMExports();
  t.defer(() => (rename.mock.restore(), syncBuiltinESMExports()));
  const cache = new CacheFile(cacheFile, { namespace: "n", env: "base", reveal: false });
  await failure(cache.save(state), CacheError, /no space/);
  deepEqual([text(cacheFile), readdirSync(dirname(cacheFile))], [before, ["cache"]]);
});

test("starts from a file without versions", async (t) => {
  const nodes = await Cluster.start(t);
  const cacheFile = join(tempDir(t), "cache");
  const values = { k: 1, "rollout/k": { value: 2, from: 1, share: 100 } };
  const sources = { k: "base", "rollout/k": "base" };
  const response = JSON.stringify({ namespace: "n", environment: "base", revision: 1, values, sources });
  await new CacheFile(cacheFile, { namespace: "n", env: "base", reveal: false }).write(response, "", 0);
  nodes.stop();
  const live = await nodes.live("n", { cacheFile });
  const snapshots = [null, "ada"].map((user) => live.snapshotFor(user));
  deepEqual(snapshots.map((each) => each.values), [{ k: 1 }, { k: 2 }]);
  deepEqual(snapshots.map((each) => each.variant("k")), [undefined, undefined]);
});

test("reads a file that is marked as partial", async (t) => {
  const cacheFile = join(tempDir(t), "cache");
  const plaintext = `{"namespace": "n", "env": "base", "reveal": "partial", "saved_at": 1.0}
    {"namespace": "n", "environment": "base", "revision": 1,
     "values": {"k": null}, "sources": {"k": "base"}, "secret_keys": ["k"]}`;
  const associatedData = '["llm-config-cache", 1, "aes-256-gcm", {"namespace": "n", "env": "base", "reveal": true}]';
  const nonce = Buffer.alloc(12);
  const cipher = createCipheriv("aes-256-gcm", KEY, nonce).setAAD(Buffer.from(associatedData));
  const body = Buffer.concat([nonce, cipher.update(plaintext), cipher.final(), cipher.getAuthTag()]);
  const header = `llm-config-cache 1 aes-256-gcm ${createHash("sha256").update(body).digest("hex")}\n`;
  writeFileSync(cacheFile, Buffer.concat([Buffer.from(header), body]));
  const { state } = await new CacheFile(cacheFile, { namespace: "n", env: "base", reveal: true }, KEY).load();
  deepEqual([...state.entries.withheld.keys()], ["k"]);
});
