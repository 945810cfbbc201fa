// Checks that cache files are compatible with the Python SDK.

import assert from "node:assert/strict";
import { join } from "node:path";
import { JsonText } from "../dist/index.js";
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
  // A new cluster stores rollout IDs once it activates the latest format. A pause is retried until then.
  await client.pauseRollout("n", "k");
  await client.advanceRollout("n", "k", { force: true });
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
