// Tests for frozen processes. See also tests/sdk-cases/refresh.txt.

import assert from "node:assert/strict";
import { Cluster } from "./fake.js";
import { LIMIT_MS, reaches, test } from "./support.js";

test("concurrent refreshes reload once after a freeze, despite a buffered message", async (t) => {
  const nodes = await Cluster.start(t);
  const live = await nodes.live("n");
  await live.refresh({ maxAgeMs: 0, timeoutMs: LIMIT_MS });
  // The monotonic clock doesn't advance during this freeze.
  const { now } = Date;
  t.mock.method(Date, "now", () => now() + 3_600_000);
  await reaches(live, nodes.put("n", "k", "buffered"));
  nodes.requests.length = 0;
  nodes.put("n", "k", "current");
  const read = async () => (await live.refresh({ timeoutMs: LIMIT_MS })) && live.values.k;
  assert.deepEqual([...(await Promise.all([read(), read()])), await read()], Array(3).fill("current"));
  assert.equal(nodes.requestsTo("/resolve/").length, 1);
  await live.close();
  assert.equal(await read(), false);
});
