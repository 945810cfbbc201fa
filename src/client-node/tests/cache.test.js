// Tests for cache files and offline startup.

import assert from "node:assert/strict";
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
