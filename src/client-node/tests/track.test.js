// Tests for `track`, and for other behavior during guarded rollouts that the shared cases can't express.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { Cluster, reply, sumOutcomes } from "./fake.js";
import { reaches, rollout, script, test, until } from "./support.js";

const { deepEqual, equal } = assert;

async function start(t, candidate = "new") {
  const nodes = await Cluster.start(t);
  nodes.put("n", "k", "old");
  nodes.change({ namespace: "n", key: "rollout/k", value: rollout(candidate), rollout_guarded: true });
  const live = await nodes.live("n");
  const closeAndCount = async () => {
    await live.close();
    const { candidate_uses: uses, candidate_failures: failures } = sumOutcomes(nodes.reports);
    return { uses, failures };
  };
  return { nodes, live, closeAndCount };
}

test("track passes results and errors through, and counts when the work ends", async (t) => {
  const { live, closeAndCount } = await start(t);
  const error = new Error("failed");
  const isSame = (thrown) => thrown === error;
  equal(live.track("k", "ada", ({ values }) => values.k), "new");
  equal(await live.track("k", "ada", async ({ values }) => values.k), "new");
  assert.throws(() => live.track("k", "ada", () => assert.fail(error)), isSame);
  await assert.rejects(live.track("k", "ada", () => Promise.reject(error)), isSame);
  await assert.rejects(live.track("k", "ada", () => Promise.reject(null)), (thrown) => thrown === null);
  void live.track("k", "ada", () => new Promise(() => {}));
  deepEqual(await closeAndCount(), { uses: 5, failures: 3 });
});

test("track counts a candidate once it is read, even after an await or before an update", async (t) => {
  const { nodes, live, closeAndCount } = await start(t);
  live.track("k", "ada", ({ variant, revision }) => [variant("k"), revision, live.values.k, live.valueFor(null)]);
  const standIn = await live.track("k", "ada", async (snapshot) => {
    await null;
    equal(snapshot.value.k, "new");
    return snapshot;
  });
  const plain = live.track("k", "ada", (snapshot) => snapshot);
  deepEqual([standIn, Object.isFrozen(standIn)], [plain, true]);
  await reaches(live, nodes.put("n", "other", 1));
  equal(live.track("k", "ada", (snapshot) => snapshot), live.snapshotFor("ada"));
  deepEqual(await closeAndCount(), { uses: 3, failures: 0 });
});

test("track runs a lazy promise once", async (t) => {
  const { live } = await start(t);
  let runs = 0;
  for (const user of ["ada", null]) await live.track("k", user, () => ({ then: (resolve) => resolve(runs++) }));
  equal(runs, 2);
});

test("track counts nothing for canceled work, but counts a timeout", async (t) => {
  const { live, closeAndCount } = await start(t);
  live.valueFor("ada");
  class APIUserAbortError extends Error {}
  for (const error of [AbortSignal.abort().reason, new APIUserAbortError(), new DOMException("", "TimeoutError")]) {
    await assert.rejects(live.track("k", "ada", () => Promise.reject(error)));
  }
  deepEqual(await closeAndCount(), { uses: 1, failures: 1 });
});

test("track counts nothing if the candidate falls back during the work", async (t) => {
  const { live, closeAndCount } = await start(t, "{{z}}");
  equal(live.track("k", "ada", () => live.prompt("k", "ada").text()), "old");
  deepEqual(await closeAndCount(), { uses: 0, failures: 0 });
});

test("track leaves an ignored rejection unhandled", async (t) => {
  const { nodes } = await start(t);
  const source = `const live = await sdk.LiveConfig.start(new sdk.Client("${nodes.endpoints}"), "n");
    live.track("k", "ada", async ({ values }) => { throw new Error("ignored " + values.k); });`;
  await assert.rejects(script(source), { code: 1, stderr: /ignored/ });
  equal(sumOutcomes(nodes.reports).candidate_failures, 1);
});

test("track rejects invalid arguments before it runs the work", async (t) => {
  const { live } = await start(t);
  assert.throws(() => live.track([1], "ada", assert.fail), /^TypeError: keys: /);
  assert.throws(() => live.track("k", {}, assert.fail), /^TypeError: target: /);
  assert.throws(() => live.track("k", "ada"), /^TypeError: work: /);
});

test("refresh sends the counts that became due while the process was frozen", async (t) => {
  const { nodes, live } = await start(t);
  await live.refresh();
  live.track("k", "ada", ({ values }) => values.k);
  const thawedAt = Date.now() + 60_000;
  const clock = t.mock.method(Date, "now", () => thawedAt);
  await live.refresh({ maxAgeMs: 600_000 });
  clock.mock.restore();
  await until(() => sumOutcomes(nodes.reports).candidate_uses === 1, 20_000);
});

test("resumeRollout sends the ignored tokens", async (t) => {
  const nodes = await Cluster.start(t);
  nodes.stub("/rollouts/", reply(200, { revision: 1 }));
  await nodes.connect().resumeRollout("n", "k", { ignoredTokens: ["ci"] });
  deepEqual(nodes.writes().map(({ body }) => JSON.parse(body)), [{ ignored_tokens: ["ci"] }]);
});

test("background requests don't join the trace that started the live config", async (t) => {
  const nodes = await Cluster.start(t);
  const trace = new AsyncLocalStorage();
  const traces = [];
  const record = ({ request }) => /watch|clients/.test(request.path) && traces.push(trace.getStore());
  subscribe("http.client.request.start", record);
  t.defer(() => unsubscribe("http.client.request.start", record));
  const live = await trace.run("request", () => nodes.live("n"));
  await reaches(live, nodes.put("n", "k", 1));
  await until(() => nodes.reports.length > 0);
  deepEqual(new Set(traces), new Set([undefined]));
});
