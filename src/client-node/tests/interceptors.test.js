// Checks that the SDK works while an HTTP mocking library intercepts the process's requests.

import assert from "node:assert/strict";
import http from "node:http";
import { createRequire, syncBuiltinESMExports } from "node:module";
import { connect } from "node:net";
import { join } from "node:path";
import { Duplex } from "node:stream";
import { NotSent, OutcomeUnknown } from "../dist/index.js";
import { Cluster, cut } from "./fake.js";
import { failure, reaches, test, TOOLS } from "./support.js";

/** Like the socket of msw and nock 14, this socket only connects once it has received a request. */
function lazySocket({ host, port }) {
  let real;
  const socket = new Duplex({
    read() {},
    write(chunk, _, done) {
      real ??= connect({ host, port }, () => socket.emit("connect"))
        .on("data", (data) => socket.push(data))
        .on("end", () => socket.push(null))
        .on("error", (error) => socket.destroy(error));
      real.write(chunk);
      done();
    },
  });
  return Object.assign(socket, { connecting: true, unref() {} }).on("close", () => real?.destroy());
}

async function checkPassthrough(nodes) {
  const client = nodes.connect();
  const live = await nodes.live("n", {}, client);
  await reaches(live, (await client.set("n", "k", 1)).revision);
  assert.equal(live.values.k, 1);
  nodes.stub("/configs/", cut);
  await failure(client.set("n", "k", 2, { timeoutMs: 1000 }), OutcomeUnknown);
  nodes.stop();
  await failure(nodes.connect().set("n", "k", 2, { timeoutMs: 500 }), NotSent);
}

test("works with a socket that connects after the request is written", async (t) => {
  const { request } = http;
  const agent = Object.assign(new http.Agent(), { createConnection: lazySocket });
  const { mock } = t.mock.method(http, "request", (url, options) => request(url, { ...options, agent }));
  syncBuiltinESMExports();
  await checkPassthrough(await Cluster.start(t));
  assert.ok(mock.callCount() > 0);
});

test("works under nock", async (t) => {
  const nock = createRequire(import.meta.url)(join(process.env[TOOLS], "nock"));
  t.defer(nock.restore);
  const nodes = await Cluster.start(t);
  const entry = { namespace: "n", key: "k", env: "base", value: "mocked", version: 1, revision: 1 };
  nock(`http://${nodes.endpoints[0]}`, { allowUnmocked: true }).get("/api/v1/configs/n/k").reply(200, entry);
  assert.equal((await nodes.connect({}, 1).get("n", "k")).value, "mocked");
  nock.cleanAll();
  await checkPassthrough(nodes);
}, TOOLS);
