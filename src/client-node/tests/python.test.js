// Checks that cache files are compatible with the Python SDK.

import assert from "node:assert/strict";
import { join } from "node:path";
import { JsonText, LiveConfig, LiveTenants } from "../dist/index.js";
import { Cluster } from "./fake.js";
import { RealCluster } from "./real.js";
import { KEY, PYTHON, reaches, run, tempDir, test, text } from "./support.js";

const START = `
import json, sys
from llm_config import Client, LiveConfig
endpoint, timeout, plain, sealed = sys.argv[1:]
for more in ({"cache_file": plain}, {"cache_file": sealed, "cache_key": bytes(range(32)), "reveal": True}):
    with LiveConfig(Client(endpoint), "n", env="prod", start_timeout=float(timeout), **more) as live:
        print(live.source, json.dumps(live.values_for("u")), live.snapshot_for("u").variant("k"), live.age < 600)
`;

test("each SDK can start from the other's cache files", async (t) => {
  const nodes = await (await RealCluster.start(t)).ready();
  const home = tempDir(t);
  const files = (name) => [join(home, name), join(home, `${name}-sealed`)];
  const python = (name, limit) => run(process.env[PYTHON], ["-c", START, nodes.endpoints[0], limit, ...files(name)]);
  const node = (name, startTimeoutMs) => {
    const options = [{ cacheFile: files(name)[0] }, { cacheFile: files(name)[1], cacheKey: KEY, reveal: true }];
    return Promise.all(options.map((more) => nodes.live("n", { env: "prod", startTimeoutMs, ...more })));
  };
  const client = nodes.connect();
  await client.set("n", "k", "old");
  // These writes reach the Node cache files through watch events.
  const lives = await node("node");
  await client.startRollout("n", "k", "größer", { steps: [1, 100] });
  await client.advanceRollout("n", "k");
  const { revision } = await client.set("n", "numbers", [new JsonText("1.0"), 2n ** 70n]);
  for (const live of lives) await reaches(live, revision).then(() => live.close());
  await python("python", "60");
  await nodes.kill();

  const line = 'cache {"k": "gr\\u00f6\\u00dfer", "numbers": [1.0, 1180591620717411303424]} rollout@1 True\n';
  assert.equal((await python("node", "0.05")).stdout, line + line);
  for (const live of await node("python", 50)) {
    const { source, values, variant } = live.snapshotFor("u");
    const expected = { k: "größer", numbers: [1, String(2n ** 70n)] };
    assert.deepEqual([source, values, variant("k")], ["cache", expected, "rollout@1"]);
  }
  const head = (name) => text(home, name).split("\n", 2).join("\n").replace(/[\da-f]{64}|\d+\.\d+/g, "…");
  assert.equal(head("node"), head("python"));
}, PYTHON);

const START_WITH_SECRETS = `
import sys
from llm_config import Client, LiveConfig, LiveTenants
endpoint, path, *secrets = sys.argv[1:]
options = {"cache_key": bytes(range(32)), "secrets": secrets, "start_timeout": 60}
with LiveConfig(Client(endpoint), "t/x,n", cache_file=path, **options) as live:
    print(live.source, *live.values)
with LiveTenants(Client(endpoint), "t/*,n", cache_file=f"{path}-tenants", **options) as live:
    print(live.source, *live.value("x"))
`;

test("unlisted secrets stay withheld in the other SDK's cache files", async (t) => {
  const nodes = await Cluster.start(t);
  const home = tempDir(t);
  const python = (name, secrets) => {
    return run(process.env[PYTHON], ["-c", START_WITH_SECRETS, nodes.endpoints[0], join(home, name), ...secrets]);
  };
  const node = async (name, secrets) => {
    const options = (file) => ({ cacheFile: join(home, file), cacheKey: KEY, secrets, logger: nodes.logger });
    const live = await LiveConfig.start(nodes.connect(), "t/x,n", options(name));
    const tenants = await LiveTenants.start(nodes.connect(), "t/*,n", options(`${name}-tenants`));
    await Promise.all([live.close(), tenants.close()]);
    return [live.values, tenants.value("x")];
  };
  nodes.putTogether("n", { b: "lower", c: "lower" });
  for (const key of "abc") nodes.change({ namespace: "t/x", key, value: "revealed", secret: true });
  await Promise.all([python("python", ["a", "b"]), node("node", ["a", "b"])]);
  nodes.stop();
  assert.equal((await python("node", ["a"])).stdout, "cache a\ncache a\n");
  assert.deepEqual(await node("python", ["a"]), [{ a: "revealed" }, { a: "revealed" }]);
}, PYTHON);
