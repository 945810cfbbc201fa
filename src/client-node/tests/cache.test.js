// Cache files: starts without a node, and which states may replace the last one.

import assert from "node:assert/strict";
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import promises from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { dirname, join } from "node:path";
import { CacheFile } from "../dist/cache.js";
import { CacheError, InvalidOption, NotSent, Unauthenticated } from "../dist/index.js";
import { stateOf } from "../dist/state.js";
import { Cluster, problem, silence } from "./fake.js";
import { failure, folder, KEY, LIMIT_MS, reaches, test, text, until } from "./support.js";

const { deepEqual, equal, match, ok } = assert;

/** A cluster in which `k` was 0 and is 1, and a cache file of that. */
async function saved(t, options = {}) {
  const nodes = await Cluster.start(t);
  const cacheFile = join(folder(t), "cache");
  for (const value of [0, 1]) nodes.put("n", "k", value);
  await (await nodes.live("n", { cacheFile, ...options })).close();
  return { nodes, cacheFile };
}

test("a cache file from before a restore does not hold a start back", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  nodes.restore(1);
  nodes.requests = [];
  const live = await nodes.live("n", { cacheFile });
  deepEqual([live.values.k, live.source, nodes.asked("/resolve/")[0].params.min_revision], [0, "cluster", "1"]);
});

test("a start reads nothing older than its file", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  nodes.answer("/cluster", problem("PERMISSION_DENIED", 403));
  nodes.requests = [];
  await nodes.live("n", { cacheFile });
  equal(nodes.asked("/resolve/")[0].params.min_revision, "2");
});

test("nothing of another cluster does not replace the last state", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  const running = await nodes.live("n", { cacheFile });
  nodes.restore(0, 3);
  await until(() => /another cluster/.test(running.lastError));
  equal(await running.waitForRevision(nodes.revision, 300), false);
  equal(running.values.k, 1);
  await running.close();
  const live = await nodes.live("n", { cacheFile });
  deepEqual([live.values.k, live.source], [1, "cache"]);
  match(live.lastError.message, /import the entries/);
  await reaches(live, nodes.put("n", "k", 2));
  deepEqual([live.values.k, live.lastError], [2, undefined]);
  await reaches(live, nodes.put("n", "k", undefined));
  deepEqual(live.values, {});
  await until(() => text(cacheFile).includes('"values":{}'));
});

test("a refusal that is not about the request allows a start from the file", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  const refusals = { BANNED: 403, RATE_LIMITED: 429, SECRETS_UNAVAILABLE: 503, UNAUTHENTICATED: 401 };
  for (const [code, status] of Object.entries(refusals)) {
    nodes.script(() => problem(code, status, { retryable: status === 429, retryAfter: "60" }));
    const live = await nodes.live("n", { cacheFile }, nodes.connect({ token: "revoked" }));
    deepEqual([live.values.k, live.source, live.lastError.code], [1, "cache", code]);
  }
});

test("a refusal about the request is raised although there is a file", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  for (const code of ["PERMISSION_DENIED", "NOT_FOUND", "INVALID_ARGUMENT"]) {
    nodes.script(() => problem(code, 400));
    await assert.rejects(nodes.live("n", { cacheFile }), { code });
  }
});

test("a start with a revoked token takes over when there is a new one", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  const tokenFile = join(folder(t), "token");
  writeFileSync(tokenFile, "revoked");
  nodes.script(({ headers }) => headers.authorization !== "Bearer new" && problem("UNAUTHENTICATED", 401));
  const live = await nodes.live("n", { cacheFile }, nodes.connect({ tokenFile }));
  equal(live.lastError.constructor, Unauthenticated);
  writeFileSync(tokenFile, "new");
  await reaches(live, nodes.put("n", "k", 2));
  deepEqual([live.values.k, live.source, live.lastError], [2, "cluster", undefined]);
});

test("it starts offline and takes over what the cluster has", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  equal(statSync(cacheFile).mode & 0o777, 0o600);
  deepEqual(readdirSync(dirname(cacheFile)), ["cache"]);
  nodes.stop();
  await failure(nodes.live("n", { cacheFile: `${cacheFile}-none`, startTimeoutMs: 50 }), NotSent);
  await failure(nodes.live("other", { cacheFile, startTimeoutMs: 50 }), NotSent);
  const live = await nodes.live("n", { cacheFile, startTimeoutMs: 50 });
  deepEqual([live.values.k, live.source, live.lastError.constructor], [1, "cache", NotSent]);
  ok(live.ageMs >= 0 && live.ageMs < LIMIT_MS);
  await nodes.start();
  await reaches(live, nodes.put("n", "k", 2));
  deepEqual([live.values.k, live.source], [2, "cluster"]);
});

test("a start with a cache file does not wait long for the cluster", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  nodes.script(() => silence);
  // Longer than a test may take.
  const client = nodes.connect({ timeoutMs: 4 * LIMIT_MS });
  equal((await nodes.live("n", { cacheFile }, client)).source, "cache");
});

test("a cache that cannot be used or written is told", async (t) => {
  const { nodes, cacheFile } = await saved(t);
  writeFileSync(cacheFile, "something else\n");
  const errors = [];
  const onError = ({ message }) => errors.push(message);
  equal((await nodes.live("n", { cacheFile, onError })).lastError, undefined);
  const nowhere = join(folder(t), "no", "cache");
  const live = await nodes.live("n", { cacheFile: nowhere, onError });
  await reaches(live, nodes.put("n", "k", 2));
  await live.close();
  deepEqual([live.values.k, live.lastError.constructor], [2, CacheError]);
  const unwritten = `${nowhere}: cannot be written: ENOENT: no such file or directory`;
  deepEqual(errors, [`${cacheFile}: is no cache file; it is ignored`, unwritten]);
});

test("revealed secrets are only written encrypted", async (t) => {
  const nodes = await Cluster.start(t);
  const cacheFile = join(folder(t), "cache");
  nodes.change({ namespace: "n", key: "api-key", value: "sk-canary", secret: true });
  const start = (cacheKey, startTimeoutMs) => nodes.live("n", { reveal: true, cacheFile, cacheKey, startTimeoutMs });
  await failure(start(undefined), InvalidOption, /^cacheKey/);
  for (const wrong of [KEY.slice(1), "x".repeat(32)]) await failure(start(wrong), InvalidOption, /32 bytes/);
  await failure(nodes.live("n", { cacheKey: KEY }), InvalidOption, /cacheFile/);
  await (await start(Buffer.from(KEY))).close();
  ok(!readFileSync(cacheFile).includes("canary"));
  nodes.stop();
  equal((await start(KEY, 50)).values["api-key"], "sk-canary");
  await failure(start(new Uint8Array(32), 50), NotSent);
});

test("every damage of a cache file is noticed", async (t) => {
  for (const cacheKey of [undefined, KEY]) {
    const { cacheFile } = await saved(t, { cacheKey });
    const about = { namespace: "n", env: "base", reveal: false };
    const load = (other) => new CacheFile(cacheFile, { ...about, ...other }, cacheKey).load();
    const whole = readFileSync(cacheFile);
    equal((await load()).state.items.get("k").value, 1);
    for (const other of [{ namespace: "m" }, { env: "edge" }]) await failure(load(other), CacheError, /of another/);
    for (let at = 0; at < whole.length; at++) {
      const flipped = whole.map((byte, index) => (index === at ? byte ^ [0x01, 0x20, 0x80][at % 3] : byte));
      for (const damaged of [flipped, whole.subarray(0, at)]) {
        writeFileSync(cacheFile, damaged);
        await failure(load(), CacheError, /it is ignored$/);
      }
    }
    writeFileSync(cacheFile, whole.toString("latin1").replace("cache 1 ", "cache 2 "), "latin1");
    await failure(load(), CacheError, /format "2"/);
  }
});

test("a crash while saving leaves the old file", async (t) => {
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
