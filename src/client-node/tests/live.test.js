// Live config tests that can't be expressed as shared cases in tests/sdk-cases.

import assert from "node:assert/strict";
import promises from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { pauseAfter } from "../dist/follow.js";
import { Closed, NotSent, Rejected } from "../dist/index.js";
import { Cluster } from "./fake.js";
import { chooser, LIMIT_MS, reaches, rollout, tempDir, test, text, until } from "./support.js";

const { deepEqual, equal, ok } = assert;

test("notifies subscribers until they unsubscribe", async (t) => {
  const nodes = await Cluster.start(t);
  const live = await nodes.live("n");
  const { subscribe } = live;
  const received = [];
  const listener = (snapshot) => received.push([snapshot.values.k, snapshot === live.snapshot]);
  const unsubscribers = [subscribe(listener), subscribe(listener)];
  for (const value of [1, 2, 3]) {
    await reaches(live, nodes.put("n", "k", value));
    unsubscribers.pop()?.();
  }
  deepEqual(received, [[1, true], [1, true], [2, true]]);
});

test("backs off during an outage", () => {
  const longest = (...args) => Math.max(...Array.from({ length: 300 }, () => pauseAfter(...args)));
  const [first, later] = [0, 20].map((failures) => longest(new NotSent("refused"), failures));
  ok(first > 500 && first < 2000 && later > 10_000 && later <= 15_000);
  ok(longest(new Rejected("REVISION_COMPACTED", ""), 0) < 100, "should reload immediately");
});

test("keeps syncing after a callback throws", async (t) => {
  const nodes = await Cluster.start(t);
  const fail = () => assert.fail("application error");
  const live = await nodes.live("n", { onChange: fail, logger: { warn: async () => fail(), info: fail } });
  live.subscribe(async () => fail());
  for (const value of [1, 2]) await reaches(live, nodes.put("n", "k", value));
  equal(live.values.k, 2);
});

test("reports Closed after the client is closed", async (t) => {
  const nodes = await Cluster.start(t);
  const client = nodes.connect();
  const live = await nodes.live("n", {}, client);
  client.close();
  equal(await live.waitForRevision(1, 10 * LIMIT_MS), false);
  equal(live.lastError.constructor, Closed);
});

test("incremental updates match a full reload", async (t) => {
  const environments = ["base", "production", "edge", "staging"];
  const keys = ["a", "__proto__", "rollout/a", "rollout/rollout/a"];
  for (const seed of [1, 2, 3, 4]) {
    const choose = chooser(seed);
    const nodes = await Cluster.start(t, { listsOverridden: seed % 2 === 0 });
    const client = nodes.connect();
    const readers = ["n", "n,m", "o,m,n"].map((layers) => [layers, { env: choose(...environments) }]);
    const lives = await Promise.all(readers.map((reader) => nodes.live(...reader, client)));
    const comparable = (snapshot) => [{ ...snapshot, variant: keys.map(snapshot.variant), revision: 0 }];
    for (let step = 0; step < 60; step++) {
      const operations = Array.from({ length: choose(1, 2, 3) }, () => {
        const value = choose(undefined, undefined, 0, true, null, { x: step }, rollout(step, choose(0, 100)));
        return { namespace: choose("n", "m", "o"), key: choose(...keys), env: choose(...environments), value };
      });
      nodes.change(...operations);
      if (step % 20 === 19) nodes.nodes.forEach((node) => node.cut());
      for (const [at, live] of lives.entries()) {
        await reaches(live, nodes.revision);
        const fresh = await nodes.live(...readers[at], client);
        await fresh.close();
        for (const target of [null, "user-1"]) {
          const [actual, expected] = [live, fresh].map((config) => comparable(config.snapshotFor(target)));
          deepEqual(actual, expected, `seed ${seed}, step ${step}`);
        }
      }
    }
  }
});

test("waits for an async listener before delivering the latest state", async (t) => {
  const nodes = await Cluster.start(t);
  nodes.put("n", "k", 0);
  const calls = [];
  const onChange = ({ values }) => new Promise((end) => calls.push({ k: values.k, end }));
  const live = await nodes.live("n", { onChange });
  for (const number of [1, 2]) await reaches(live, nodes.put("n", "k", number));
  equal(calls.length, 1);
  calls[0].end();
  await until(() => calls.length > 1);
  deepEqual(calls.map(({ k }) => k), [0, 2]);
});

test("publishes the first change of a burst on its own", async (t) => {
  const nodes = await Cluster.start(t);
  const received = [];
  const live = await nodes.live("n", { onChange: ({ values }) => received.push(values.k) });
  await reaches(live, nodes.put("elsewhere", "k", 0));
  for (const value of [1, 2, 3]) nodes.put("n", "k", value);
  await reaches(live, nodes.revision);
  deepEqual([received[1], received.at(-1)], [1, 3]);
});

test("a stalled cache write doesn't delay changes", async (t) => {
  const [nodes, cacheFile] = [await Cluster.start(t), join(tempDir(t), "cache")];
  const live = await nodes.live("n", { cacheFile });
  let resume;
  const [stalled, { rename }] = [new Promise((resolve) => (resume = resolve)), promises];
  const { mock } = t.mock.method(promises, "rename", (...paths) => stalled.then(() => rename(...paths)));
  syncBuiltinESMExports();
  t.defer(() => (resume(), mock.restore(), syncBuiltinESMExports()));
  nodes.put("n", "k", 0);
  await until(() => mock.callCount() > 0);
  for (const value of [1, 2, 3]) await reaches(live, nodes.put("n", "k", value));
  resume();
  await live.close();
  deepEqual([JSON.parse(text(cacheFile).split("\n")[2]).values, mock.callCount()], [{ k: 3 }, 2]);
});
