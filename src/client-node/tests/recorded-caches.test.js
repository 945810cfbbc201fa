// Tests that the cache files that earlier versions wrote still serve the same values.

import assert from "node:assert/strict";
import { copyFileSync, existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { Client, LiveConfig, LiveTenants } from "../dist/index.js";
import { freePorts, ownIp, ROOT, tempDir, test, text } from "./support.js";

const RECORDED = join(ROOT, "tests/recorded");
// The oldest formats predate the Node SDK.
const recordings = readdirSync(RECORDED)
  .filter((format) => existsSync(join(RECORDED, format, "cache/node.json")))
  .flatMap((format) => JSON.parse(text(RECORDED, format, "cache/node.json")).map((item) => ({ format, ...item })));
assert(recordings.length > 0, `no cache files in ${RECORDED}`);

function assertServes(expected, live, ...tenant) {
  const { source, values } = tenant.length > 0 ? live.snapshot(...tenant) : live.snapshot;
  assert.equal(source, "cache");
  assert.deepEqual({ ...values }, expected.values);
  for (const [user, model] of Object.entries(expected.models)) {
    const snapshot = live.snapshotFor(...tenant, user);
    assert.deepEqual({ ...snapshot.values }, { ...expected.values, model }, user);
    assert.equal(snapshot.variant("model"), expected.variants[user], user);
  }
}

for (const recording of recordings) {
  test(`starts from ${recording.format}/${recording.file}`, async (t) => {
    const cacheFile = join(tempDir(t), "cache");
    copyFileSync(join(RECORDED, recording.format, "cache", recording.file), cacheFile);
    const host = ownIp();
    const [closedPort] = await freePorts(host, 1);
    const client = new Client(`http://${host}:${closedPort}`);
    t.defer(() => client.close());

    const { namespace, tenants, served } = recording;
    const live = await (tenants.length > 0 ? LiveTenants : LiveConfig).start(client, namespace, {
      env: "production",
      cacheFile,
      cacheKey: recording.cache_key ? Buffer.from(recording.cache_key) : undefined,
      reveal: recording.reveal,
      secrets: recording.secrets ?? undefined,
      startTimeoutMs: 50,
      logger: { warn() {}, info() {} },
    });
    t.defer(() => live.close());
    if (tenants.length === 0) assertServes(served, live);
    for (const tenant of tenants) assertServes(served[tenant], live, tenant);
  });
}
