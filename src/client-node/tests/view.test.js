// Tests for live config values: secrets, immutability, rollouts and fixed values.

import assert from "node:assert/strict";
import { inspect } from "node:util";
import { InvalidOption, LiveConfig, ParseError, Prompt } from "../dist/index.js";
import { bucket, includesTarget, isRollout } from "../dist/share.js";
import { Cluster } from "./fake.js";
import { failure, reaches, rollout, ROOT, settings, test, text, until } from "./support.js";

const { deepEqual, equal, match, ok } = assert;
const logger = { warn() {}, info() {} };
const fromValues = (values, options) => LiveConfig.start(values, "n", { logger, ...options });

function shout(values) {
  if (values.limit !== 1) throw new RangeError(`no:\n    at ${values.key}:1\n`);
  return values;
}

/** Throws an error shaped like a zod validation error. */
function validate(values) {
  if (values.limit === 1) return values;
  const issues = [{ path: ["limit"], code: "custom", message: `${values.key} is blocked` }];
  throw Object.assign(new Error(JSON.stringify(issues)), { issues });
}

test("errors never contain revealed secrets", async (t) => {
  const throwsText = (values) => (values.limit === 1 ? values : (() => { throw values.key; })());
  for (const [parse, pattern] of [
    [shout, /^RangeError at shout \(.*view.test.js:\d+/],
    [validate, /^limit: custom$/],
    [throwsText, /^unknown error$/],
  ]) {
    const nodes = await Cluster.start(t);
    nodes.putTogether("n", { key: "sk-canary", limit: 1 });
    const live = await nodes.live("n", { parse, reveal: true, onChange: ({ values }) => parse({ key: values.key }) });
    nodes.put("n", "limit", -1);
    const errors = [await until(() => live.lastError)];
    errors.push(await failure(nodes.live("n", { parse, reveal: true }), ParseError));
    match(nodes.logged[0], /callback failed/);
    match(errors[1].detail, pattern);
    assert.doesNotMatch(inspect([nodes.logged, errors, live], { depth: null }), /canary/);
  }
  await failure(fromValues({ key: "plain" }, { parse: validate }), ParseError, /limit: plain is blocked/);
});

test("matches the shared rollout test vectors", () => {
  const { buckets, taken, rollouts, others } = JSON.parse(text(ROOT, "src/values/vectors.json"));
  for (const [key, target, expected] of buckets) equal(bucket(key, target), expected);
  const users = Array.from({ length: taken.of }, (_, n) => `u${n}`);
  equal(users.filter((user) => includesTarget(taken, user)).length, taken.count);
  ok(rollouts.every(isRollout));
  ok(!others.some(isRollout));
});

test("users outside a rollout share the default value", async () => {
  for (const parse of [undefined, settings]) {
    const live = await fromValues({ model: "a", "rollout/model": rollout("b", 0) }, { parse });
    equal(live.valueFor("user-1"), live.value);
    ok(parse || live.value === live.values);
  }
});

test("parses an invalid combination of rollouts only once", async () => {
  let parsed = 0;
  const parse = (values) => (parsed++, values.a + values.b < 4 ? values : assert.fail("too much"));
  const live = await fromValues({ a: 1, b: 1, "rollout/a": rollout(2), "rollout/b": rollout(2) }, { parse });
  for (let round = 0; round < 3; round++) deepEqual(live.valueFor("user-1"), { a: 1, b: 1 });
  equal(parsed, 4, "once for the stable values, once per rollout and once for the combination");
});

function withRollouts(count) {
  const values = { greet: { messages: [] }, limits: { rpm: 1 } };
  for (let n = 0; n < count; n++) Object.assign(values, { [`n${n}`]: 0, [`rollout/n${n}`]: rollout(1, 50) });
  return values;
}

test("doesn't copy unchanged values if there are too many combinations to cache", async () => {
  for (const count of [9, 20]) {
    const live = await fromValues(withRollouts(count), { parse: ({ greet }) => new Prompt(greet) });
    const copies = new Set(Array.from({ length: 1000 }, (_, user) => live.valueFor(user).messages));
    ok(copies.size <= count + 2, "one for the stable values, one per rollout and one for all combinations");
  }
});

test("parse can reject or modify a combination that isn't cached", async () => {
  const raw = await fromValues(withRollouts(10));
  for (const parse of [
    (values) => (values.n0 && values.n1 ? assert.fail("mutually exclusive") : values),
    (values) => (values.n0 && values.n1 && values.limits.rpm++, values),
    // This function doesn't run in strict mode.
    new Function("values", "values.limits.rpm += values.n0; return values"),
  ]) {
    const live = await fromValues(withRollouts(10), { parse });
    for (let user = 0; user < 400; user++) {
      const expected = await Promise.resolve(structuredClone(raw.valuesFor(user))).then(parse).catch(() => live.value);
      deepEqual(live.valueFor(user), expected);
    }
  }
});

test("values are deeply frozen", async (t) => {
  const nodes = await Cluster.start(t);
  const content = { limits: { rpm: 1 }, tools: [{ name: "mail" }] };
  nodes.putTogether("n", { limits: content.limits });
  const live = await nodes.live("n", { parse: (values) => values });
  await reaches(live, nodes.putTogether("n", { tools: content.tools, "rollout/limits": rollout({ rpm: 1 }) }));
  for (const values of [live.values, live.value, live.valuesFor("u"), live.valueFor("u")]) {
    for (const part of [values, values.limits, values.tools, values.tools[0]]) {
      assert.throws(() => (part[0] = 2), TypeError);
    }
    structuredClone(values).tools.push(1);
    deepEqual(JSON.parse(JSON.stringify(values)), content);
  }
});

test("doesn't freeze the application's objects", async () => {
  const stats = { calls: 0 };
  for (const parse of [(values) => ({ ...values, stats }), (values) => Object.assign(values, { stats })]) {
    const { value } = await fromValues({ limits: {} }, { parse });
    value.stats.calls++;
    ok(Object.isFrozen(value.limits));
  }
  equal(stats.calls, 2);
});

test("parse receives a copy of the values", async () => {
  const tools = [];
  const parse = (values) => (values.tools.push(1), { ...values, memo: new Map() });
  const live = await fromValues({ tools }, { parse });
  tools.push(2);
  deepEqual([live.value.tools, live.values.tools], [[1], []]);
  equal(live.value.memo.set("class instances", "are not frozen").size, 1);
});

test("validates the target with and without a rollout", async () => {
  for (const more of [{}, { "rollout/k": rollout("new") }]) {
    const live = await fromValues({ k: "old", ...more });
    const expected = more["rollout/k"] ? "new" : "old";
    for (const target of ["u", "", "\ud800", 0, 4.5, 7n]) equal(live.valueFor(target).k, expected);
    for (const target of [null, undefined]) equal(live.valueFor(target).k, "old");
    for (const invalid of [true, ["u"], {}]) assert.throws(() => live.valueFor(invalid), /^TypeError: target/);
  }
  const live = await fromValues({ k: "old", "rollout/k": rollout("new", 50) });
  for (let user = 0; user < 50; user++) equal(live.valueFor(user), live.valueFor(String(user)));
});

test("waitForRevision resolves after replaceValues", async () => {
  const live = await fromValues({ model: "a" });
  await Promise.all([reaches(live, live.revision + 1), live.replaceValues({ model: "b" })]);
});

test("arguments of the wrong type are rejected", async () => {
  await failure(fromValues("http://127.0.0.1:8080"), TypeError, /pass a Client/);
  await failure(fromValues({}, { parse: { parse() {} } }), TypeError, /^parse/);
  await failure(fromValues({}, { cacheFile: "cache", cacheKey: "x".repeat(32) }), InvalidOption, /32 bytes/);
});
