// Checks that two copies of the package work together.

import assert from "node:assert/strict";
import other from "../dist/cjs/index.js";
import { JsonText, NotFound, Rejected } from "../dist/index.js";
import { Cluster } from "./fake.js";
import { reaches, test } from "./support.js";

test("accepts objects from another copy", async (t) => {
  const nodes = await Cluster.start(t);
  const client = nodes.connect();
  nodes.stop();
  const live = await other.LiveConfig.start(client, "n", { fallback: {}, logger: { warn() {}, info() {} } });
  t.defer(() => live.close());
  await nodes.start();
  const txn = new other.Txn();
  txn.success.set("n", "k", new JsonText("1"));
  await reaches(live, (await client.commit(txn)).revision);
  assert.deepEqual([await live.refresh({ maxAgeMs: 0 }), live.values.k], [true, 1]);
});

test("instanceof follows the class hierarchy across copies", () => {
  class Custom extends NotFound {}
  const types = (error) => [Rejected, NotFound, Custom].map((type) => error instanceof type);
  assert.deepEqual(types(null), [false, false, false]);
  assert.deepEqual(types(new other.Rejected("", "")), [true, false, false]);
  assert.deepEqual(types(new other.NotFound("", "")), [true, true, false]);
  assert.deepEqual(types(new Custom("", "")), [true, true, true]);
});

test("explains a client from a different version", async () => {
  await assert.rejects(other.LiveConfig.start({ watch() {} }, "n"), /different version of llm-config-client/);
});
