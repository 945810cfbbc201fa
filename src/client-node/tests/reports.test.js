// Tests for client reports. See tests/sdk-cases for more cases.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { hostname } from "node:os";
import { join } from "node:path";
import { ParseError, Prompt } from "../dist/index.js";
import { Cluster, cut, problem, reply, silence } from "./fake.js";
import { reaches, rollout, run, script, tempDir, test, until } from "./support.js";

const { deepEqual, equal, ok } = assert;
const CANARY = "canary";

/** Waits for a client's latest report to match `fields` and returns it. Times out before the next periodic report. */
function reported(nodes, fields = {}) {
  return until(() => {
    const reports = nodes.reports.filter(({ method }) => method === "PUT").map(({ body }) => JSON.parse(body));
    const last = reports.findLast(({ name }) => name === (fields.name ?? name));
    return Object.entries(fields).every(([name, value]) => last?.[name] === value) && last;
  }, 20_000);
}

/** Starts a cluster that requests a report every second, since change-triggered reports are five seconds apart. */
const eager = (t) => Cluster.start(t, { reportScript: () => reply(200, { interval_ms: 1000 }) });

test("does not report an update as applied or rejected while its callback is running", async (t) => {
  const nodes = await eager(t);
  nodes.put("n", "k", 0);
  const live = await nodes.live("n");
  const calls = [];
  live.subscribe(() => new Promise((resolve, reject) => calls.push({ resolve, reject })));
  async function reportAfter(value) {
    await reaches(live, nodes.put("n", "k", value));
    // The next report may have been sent before the write, so wait for two.
    const count = nodes.reports.length + 2;
    await until(() => nodes.reports.length >= count);
    const { revision, refused_revision } = await reported(nodes);
    return [revision, refused_revision];
  }
  deepEqual(await reportAfter(1), [1, undefined]);
  calls[0].reject(new Error());
  await reported(nodes, { revision: 1, refused_revision: 2 });
  await reaches(live, nodes.put("n", "k", 2));
  deepEqual(await reportAfter(3), [1, 2]);
  calls[1].reject(new Error());
  (await until(() => calls[2])).resolve();
  await reported(nodes, { revision: 4, problem: undefined });
});

test("reported problems never contain values", async (t) => {
  const throws = (error) => () => {
    throw error;
  };
  const zod = (issue) => throws(Object.assign(new Error(CANARY), { issues: [{ message: CANARY, ...issue }] }));
  const typed = { code: "invalid_type", expected: "number", received: CANARY };
  const cases = [
    [throws(Object.assign(new RangeError(CANARY), { name: CANARY })), CANARY, "k: RangeError"],
    [throws(new ParseError(CANARY)), CANARY, "k: ParseError"],
    [throws(CANARY), CANARY, "k: invalid value"],
    [(k) => new Prompt(k).request(), { messages: [{ content: "{{ canary" }] }, "k: ParseError"],
    [zod({ ...typed, path: ["k", "sizes", 1] }), { sizes: [1, CANARY] }, "k.sizes.1: expected number"],
    [zod({ ...typed, path: ["k", "absent"] }), { name: CANARY }, "k.absent: expected number"],
    [zod({ code: "too_big", path: ["k"] }), CANARY, "k: too_big"],
    [zod({ code: CANARY, path: ["k", CANARY] }), { name: CANARY }, "k: invalid value"],
    [zod({ type: "string", path: [{ key: "k", value: CANARY }] }), [CANARY], "k: expected string"],
    [zod({ ...typed, path: ["k", CANARY] }), { [CANARY]: null }, "k: expected number", true],
  ];
  await Promise.all(cases.map(async ([check, value, expected, reveal = false]) => {
    const nodes = await eager(t);
    nodes.putTogether("n", { k: null, same: { a: [1] } });
    await nodes.live("n", { parse: ({ k }) => k && check(k), reveal });
    equal((await reported(nodes, { refused_revision: nodes.put("n", "k", value) })).problem, expected);
    nodes.putTogether("n", { k: null, "rollout/k": rollout(value, 5) });
    equal((await reported(nodes, { refused_revision: 3 })).problem, `rollout/k: ${expected}`);
    ok(!JSON.stringify(nodes.reports).includes(CANARY));
  }));
});

test("reports at most 8 render failures, each for 5 minutes after it last occurred", async (t) => {
  const nodes = await eager(t);
  const keys = [..."abcdefghi"];
  for (const key of keys) nodes.put("n", key, { messages: [{ content: "{{q}}" }] });
  const live = await nodes.live("n");
  const fail = (key) => assert.throws(() => live.prompt(key).request(), ParseError);
  const lists = (expected) => until(async () => {
    return (await reported(nodes))?.render_failures?.map(({ key }) => key).join("") === expected;
  });
  keys.forEach(fail);
  await lists("abcdefgh");
  let skippedMs = 150_000;
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + skippedMs);
  fail("b");
  skippedMs *= 2;
  await lists("b");
});

test("name defaults to the environment variable, then to script and hostname", async (t) => {
  const nodes = await Cluster.start(t);
  const file = join(tempDir(t), "app.mjs");
  const source = `import { Client, LiveConfig } from "${new URL("../dist/index.js", import.meta.url)}";
    await (await LiveConfig.start(new Client("${nodes.endpoints}"), "n")).close();`;
  writeFileSync(file, source);
  const inline = ["--input-type=module", "--eval", source, "argument"];
  for (const [variable, args, name] of [
    ["pod-7", [file], "pod-7"],
    ["", [file], `app/${hostname()}`],
    ["", inline, `node/${hostname()}`],
  ]) {
    await run(process.execPath, args, { env: { LLM_CONFIG_CLIENT_NAME: variable } });
    await reported(nodes, { name });
  }
});

test("reports to the next node after a failure", async (t) => {
  const failures = [cut, problem("OVERLOADED", 503)];
  const nodes = await Cluster.start(t, { reportScript: () => failures.pop() });
  nodes.put("n", "k", 0);
  const client = nodes.connect();
  const live = await nodes.live("n", {}, client);
  await until(() => nodes.reports.length === 3);
  await reported(nodes, { revision: nodes.put("n", "k", 1) });
  const failureCounts = client.core.nodes.all.map((node) => node.failures);
  deepEqual([live.lastError, nodes.logged, failureCounts], [undefined, [], [0, 0, 0]]);
  await live.close();
  deepEqual(nodes.reports.map(({ node }) => (node - nodes.reports[0].node + 3) % 3), [0, 1, 2, 2, 2]);
});

test("hanging reports do not delay startup, updates or shutdown", async (t) => {
  const nodes = await Cluster.start(t, { reportScript: () => silence });
  nodes.put("n", "k", 0);
  const output = await script(`const client = new sdk.Client("${nodes.endpoints}");
    const [live] = await Promise.all([1, 2].map(() => sdk.LiveConfig.start(client, "n")));
    await live.waitForRevision((await client.set("n", "k", 1)).revision, 60000);
    await live.close();
    console.log(live.values.k);`);
  deepEqual(output, { stdout: "1\n", stderr: "" });
  ok(nodes.reports.length > 0);
});

test("close deregisters after the in-flight report", async (t) => {
  let pending;
  const stall = ({ method }) => method === "PUT" && ((response) => (pending = response));
  const nodes = await Cluster.start(t, { reportScript: stall });
  const live = await nodes.live("n", { env: "staging" });
  await until(() => pending);
  const closed = live.close();
  reply(200, { interval_ms: 30_000 })(pending);
  await closed;
  const [put, del] = nodes.reports;
  deepEqual([del.method, del.node, del.path, del.params], ["DELETE", put.node, put.path, put.params]);
});

test("closing the client deregisters its live configs", async (t) => {
  const nodes = await eager(t);
  const client = nodes.connect();
  await nodes.live("n", {}, client);
  await until(() => nodes.reports.length >= 2);
  client.close();
  equal((await until(() => nodes.reports.find(({ method }) => method === "DELETE"))).path, nodes.reports[0].path);
});

test("deregisters on process exit without close", async (t) => {
  await Promise.all([false, true].map(async (hangs) => {
    const nodes = await Cluster.start(t, { reportScript: ({ method }) => hangs && method === "DELETE" && silence });
    nodes.put("n", "k", 1);
    const { code, stderr } = await script(`const client = new sdk.Client("${nodes.endpoints}");
      globalThis.configs = await Promise.all([1, 2].map(() => sdk.LiveConfig.start(client, "n")));
      process.exitCode = 3;`).catch((error) => error);
    deepEqual([code, stderr], [3, ""]);
    await until(() => nodes.reports.filter(({ method }) => method === "DELETE").length === 2);
  }));
});

test("application beforeExit listener is called once", async (t) => {
  const nodes = await Cluster.start(t);
  const { stdout } = await script(`process.on("beforeExit", () => console.log("end"));
    await sdk.LiveConfig.start(new sdk.Client("${nodes.endpoints}"), "n");`);
  equal(stdout, "end\n");
});

test("reports a render failure when the process exits without close", async (t) => {
  await Promise.all(["", "client.close();", 'process.on("beforeExit", () => {});'].map(async (ending) => {
    const nodes = await Cluster.start(t);
    nodes.put("n", "p", "{{q}}");
    await script(`const client = new sdk.Client("${nodes.endpoints}");
      const live = await sdk.LiveConfig.start(client, "n");
      try { live.prompt("p").text(); } catch {}
      ${ending}`);
    const report = await reported(nodes);
    deepEqual([report.render_failures?.[0].key, report.sync_error], ["p", undefined], ending);
  }));
});

test("the process exits even if no node accepts its last report", async (t) => {
  await Promise.all([silence, cut].map(async (fault) => {
    const nodes = await Cluster.start(t, { reportScript: () => fault });
    nodes.put("n", "p", "{{q}}");
    await script(`process.on("beforeExit", () => {});
      const live = await sdk.LiveConfig.start(new sdk.Client("${nodes.endpoints}"), "n");
      try { live.prompt("p").text(); } catch {}`);
    ok(nodes.reports.some(({ body }) => body.includes("render_failures")));
  }));
});
