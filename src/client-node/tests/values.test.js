// Tests for JSON handling and for the validation of options, endpoints and tokens.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { inspect } from "node:util";
import { Client, InvalidOption, JsonText, Txn } from "../dist/index.js";
import { members, read, write } from "../dist/json.js";
import { Nodes } from "../dist/nodes.js";
import { chooser, tempDir, test } from "./support.js";

const { deepEqual, equal, throws } = assert;

test("JSON round-trips", () => {
  const choose = chooser(1);
  const word = () => choose("", "__proto__", 'a"\\', "}],:[{", "12345678901234567890", "ü😀\n", "toJSON");
  const some = (make) => Array.from({ length: choose(0, 1, 3) }, make);
  const object = (depth) => Object.fromEntries(some(() => [word(), value(depth - 1)]));
  const simple = () => choose(null, true, word(), 0.1 + 0.2, -1e-7, 1e20, 1e300, 2 ** 53 - 1, -(2 ** 53));
  const value = (depth) => (depth > 0 ? choose(simple, object, () => some(() => value(depth - 1)))(depth) : simple());
  for (let round = 0; round < 1000; round++) {
    const document = object(4);
    deepEqual(read(write(document)), document);
    const texts = members(write(document));
    deepEqual([...texts], Object.entries(document).map(([name, field]) => [name, write(field)]));
  }
});

test("parses unrepresentable numbers as strings", () => {
  const text = "[9007199254740991, 9007199254740993, -10000000000000000000, 0.12345678901234567, 1e999]";
  deepEqual(read(text), [2 ** 53 - 1, "9007199254740993", "-10000000000000000000", 0.12345678901234567, "1e999"]);
});

test("writes large numbers and integer-like keys back as they were read", () => {
  const text = '{"seed":9223372036854775807,"2":[1e999,"9223372036854775807"],"1":{"b":1,"0":2}}';
  const value = read(text);
  equal(write(value), text);
  deepEqual(structuredClone(value), value);
  delete value[2];
  equal(write(Object.assign(value, { seed: "x", 0: 0 })), '{"seed":"x","1":{"b":1,"0":2},"0":0}');
});

test("reports the path of unserializable values", () => {
  const loop = [];
  loop.push(loop);
  for (const [value, pattern] of [
    [{ a: [1, new Set()] }, /value\.a\[1\]: Set/],
    [{ a: NaN }, /value\.a: NaN/],
    [[undefined], /value\[0\]: Undefined/],
    [{ a: Promise.resolve() }, /value\.a: Promise/],
    ["\ud800", /surrogate/],
    [loop, /circular reference/],
  ]) {
    throws(() => write(value), pattern);
  }
  throws(() => new JsonText('1,"secret":false'), TypeError);
  equal(write({ absent: undefined, at: new Date(0) }), '{"at":"1970-01-01T00:00:00.000Z"}');
});

test("parses and validates endpoints", () => {
  const { all } = new Nodes("http://Node-1:8080/, [::1]:80,node-1:8080,", false, 1);
  deepEqual(all.map(({ address }) => address), ["node-1:8080", "[::1]:80"]);
  const bad = "node http://node: ftp://node:1 node:x node:1/path a:canary@node:1 :5 node:0 node:1? node:99999";
  for (const endpoints of [null, "", [], [7], "no de:1", ...bad.split(" ")]) {
    throws(() => new Client(endpoints), /^InvalidOption: endpoints: (?!.*canary)/);
  }
});

test("an endpoint's port defaults to the port of its scheme", () => {
  const addresses = ["https://a/", "http://[::1]"].map((endpoint) => new Nodes(endpoint, false, 1).all[0].address);
  deepEqual(addresses, ["a:443", "[::1]:80"]);
});

test("rejects mixed TLS and plaintext endpoints", () => {
  equal(new Nodes(["https://a:1", "b:1"], false, 1).scheme, "https");
  throws(() => new Client("https://a:1,http://b:1"), /http:\/\/b:1 cannot be used with TLS/);
  throws(() => new Client("http://b:1", { tls: {} }), /http:\/\/b:1 cannot be used with TLS/);
});

test("validates options", () => {
  for (const timeoutMs of [0, -1, NaN, Infinity, true, "1"]) {
    throws(() => new Client("a:1", { timeoutMs }), InvalidOption);
  }
  throws(() => new Client("a:1", { timeout: 5 }), /^TypeError: timeout: .*timeoutMs/);
  throws(() => new Client("a:1", { session: "false" }), InvalidOption);
  throws(() => new Client("a:1", { token: "x", tokenFile: "y" }), /mutually exclusive/);
});

test("validates tokens without exposing them", (t) => {
  for (const token of ["", "a canary", "canary\n", "ü"]) {
    throws(() => new Client("a:1", { token }), /: token(?!.*canary)/);
  }
  throws(() => new Client("a:1", { tokenFile: "lcm_canary" }), /tokenFile(?!.*canary)/);
  const client = new Client("a:1", { token: "lcm_canary" });
  assert.doesNotMatch(inspect(client, { depth: null, showHidden: true, getters: true }), /canary/);
  const tokenFile = join(tempDir(t), "token");
  throws(() => new Client("a:1", { tokenFile }), /tokenFile: .*ENOENT/);
  writeFileSync(tokenFile, "x".repeat(20_000));
  throws(() => new Client("a:1", { tokenFile }), /20000 bytes/);
});

test("limits, validates and replaces discovered addresses", () => {
  const nodes = new Nodes("a:1", false, 1);
  nodes.discovered(Array.from({ length: 99 }, (_, id) => ({ id, http: `n${id}:1` })), 5);
  nodes.discovered(["https://x:1", `${"x".repeat(600)}:1`, "bad"].map((http, id) => ({ id, http })), null);
  equal(nodes.all.length, 17);
  nodes.discovered([{ id: 7, http: "seven:1" }], 7);
  deepEqual([nodes.all.length, nodes.pick(true).address, nodes.pick(false).address], [2, "seven:1", "a:1"]);
});

test("rejects Txn options and an Ops list passed as a Txn", async () => {
  assert.throws(() => new Txn({ env: "production" }), /pass `env` to each operation/);
  const [client, list] = [new Client("127.0.0.1:1"), new Txn().success.set("shop", "limit", 1)];
  await assert.rejects(client.commit(list), /expected a Txn/);
  await assert.rejects(client.propose(list, "why"), /expected a Txn/);
  client.close();
});
