// Tests for withheld secrets. See tests/sdk-cases/secrets.txt for more cases.

import assert from "node:assert/strict";
import { InvalidOption, LiveConfig, LiveTenants } from "../dist/index.js";
import { Cluster } from "./fake.js";
import { failure, reaches, test, until } from "./support.js";

test("rejects a list of secrets that can't be sent", async () => {
  await LiveConfig.start({ k: 1 }, "n", { secrets: ["k".repeat(4096)] });
  for (const secrets of [["k".repeat(4097)], ["é".repeat(700)], ["\ud800"], [7], null]) {
    await failure(LiveConfig.start({ k: 1 }, "n", { secrets }), InvalidOption, /^secrets: /);
  }
});

test("withheld secrets take turns if more than 16 namespaces have one", async (t) => {
  const namespaces = [..."abcdefghijklmnopq"].map((name) => `t/${name}`);
  const nodes = await Cluster.start(t, { unrevealable: [...namespaces] });
  const client = nodes.connect({ watchSilenceMs: 60_000 });
  const live = await LiveTenants.start(client, "t/*,n", { reveal: true, logger: nodes.logger });
  t.defer(() => live.close());
  nodes.change(...namespaces.map((namespace) => ({ namespace, key: "k", value: "granted", secret: true })));
  await until(() => nodes.requestsTo("/configs/").length > 0);
  await reaches(live, nodes.put("n", "other", 1));
  assert.equal(nodes.requestsTo("/configs/").length, 16);
  nodes.unrevealable.pop();
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 30_000);
  await until(() => live.value("q").k === "granted");
});
