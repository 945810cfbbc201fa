// Clients follow the cluster while its machines are replaced.

import { deepEqual, equal, ok } from "node:assert/strict";
import { LiveTenants, NotSent } from "../dist/index.js";
import { Nodes } from "../dist/nodes.js";
import { Cluster, reply, silence } from "./fake.js";
import { failure, LIMIT_MS, reaches, test, until } from "./support.js";

/** Starts a fake cluster that has membership signals and dead learners, and connects a client. */
async function start(t, options = {}, count = 3) {
  const nodes = await Cluster.start(t, { bookmarkMs: 10 * LIMIT_MS });
  const discovered = t.mock.method(Nodes.prototype, "discovered").mock;
  let stream;
  const machines = {
    dead: new Set(),
    /** While this is an array, it collects the member list responses instead of sending them. */
    held: undefined,
    release() {
      for (const respond of this.held) respond();
      this.held = undefined;
    },
    async join() {
      nodes.members.push(await nodes.add(nodes.nodes.length + 1));
      return nodes.members.at(-1);
    },
    // The watch drops a bookmark with an old revision, but must still act on its signal.
    signal: () => stream.write('event: bookmark\ndata: {"revision":0,"members_changed":true}\n\n'),
    isKnown: (node) => discovered.calls[0].this.all.some(({ address }) => address === node.address),
    learned: (node) => until(() => machines.isKnown(node)),
    deliver: (live, namespace = "n") => reaches(live, nodes.put(namespace, "k", 1)),
    asked: (path) => nodes.requestsTo(path).map(({ node }) => node),
  };
  nodes.script((request) => {
    if (machines.dead.has(request.node)) return silence;
    if (request.path.endsWith("/watch")) return (response) => nodes.handle(request)((stream = response));
    if (!request.path.endsWith("/cluster")) return undefined;
    const members = nodes.members.map(({ id, address }) => {
      return { id, http: address, ...(machines.dead.has(id) && { role: "learner", reachable: false }) };
    });
    const respond = reply(200, { members, leader_id: nodes.leader });
    return machines.held ? (response) => machines.held.push(() => respond(response)) : respond;
  });
  nodes.put("n", "k", 0);
  return { nodes, machines, client: nodes.connect({ watchSilenceMs: 10 * LIMIT_MS, ...options }, count) };
}

for (const kind of ["live config", "multi-tenant config"]) {
  test(`a ${kind} follows the replacement of every machine`, async (t) => {
    const { nodes, machines, client } = await start(t);
    nodes.put("t/a", "k", 0);
    const live = await (kind === "live config" ? nodes.live("t/a", {}, client) : LiveTenants.start(client, "t/*,n"));
    t.defer(() => live.close());
    await machines.deliver(live, "t/a");
    for (const old of [...nodes.nodes]) {
      const added = await machines.join();
      machines.signal();
      await machines.learned(added);
      old.stop();
      machines.dead.add(old.id);
      nodes.leader = added.id;
      await reaches(live, (await client.set("t/a", "k", added.id)).revision);
    }
  });
}

test("a watch asks the signaling node without delaying events", async (t) => {
  const { nodes, machines, client } = await start(t);
  const watch = client.watch("n", { fromRevision: 1 });
  await watch.next();
  await client.get("n", "k");
  const added = await machines.join();
  machines.held = [];
  machines.signal();
  equal(nodes.put("n", "k", 1), (await watch.next()).value.revision);
  await until(() => machines.held.length);
  equal(nodes.put("n", "k", 2), (await watch.next()).value.revision);
  machines.release();
  await machines.learned(added);
  deepEqual(machines.asked("/cluster").slice(1), machines.asked("/watch"));
});

test("signals during a discovery are merged but not lost", async (t) => {
  const { nodes, machines, client } = await start(t);
  const live = await nodes.live("n", {}, client);
  await machines.deliver(live);
  machines.held = [];
  machines.signal();
  await until(() => machines.held.length);
  const added = await machines.join();
  for (let count = 0; count < 50; count++) machines.signal();
  await machines.deliver(live);
  machines.release();
  await machines.learned(added);
  ok(machines.asked("/cluster").length < 25);
});

test("a bookmark triggers periodic discovery", async (t) => {
  const { nodes, machines, client } = await start(t, { discoveryIntervalMs: 200 });
  nodes.bookmarkMs = 50;
  await machines.deliver(await nodes.live("n", {}, client));
  await machines.learned(await machines.join());
});

test("a watch failover triggers discovery", async (t) => {
  const { nodes, machines, client } = await start(t, {}, 1);
  await machines.deliver(await nodes.live("n", {}, client));
  const added = await machines.join();
  nodes.nodes[0].stop();
  await machines.learned(added);
});

test("a call failover triggers discovery", async (t) => {
  const { nodes, machines, client } = await start(t, { discoveryIntervalMs: 10 * LIMIT_MS }, 1);
  await client.get("n", "k");
  const added = await machines.join();
  nodes.nodes[0].stop();
  await until(async () => (await client.get("n", "k")) && machines.isKnown(added));
});

test("a writer asks the old leader for the new leader", async (t) => {
  const { nodes, machines, client } = await start(t);
  await client.set("n", "k", 1);
  machines.dead = new Set([2, 3]);
  nodes.leader = (await machines.join()).id;
  nodes.requests = [];
  await client.set("n", "k", 2);
  await client.set("n", "k", 3);
  deepEqual(machines.asked("/"), [1, 1, 4]);
});

test("discovery is rate-limited during an outage", async (t) => {
  const { nodes, machines, client } = await start(t, { timeoutMs: 2000 });
  nodes.leader = null;
  const startedAt = performance.now();
  await failure(client.set("n", "k", 1), NotSent);
  ok(machines.asked("/cluster").length <= 1 + (performance.now() - startedAt) / 1000);
});

test("dead endpoints are only a fallback", async (t) => {
  const { nodes, machines, client } = await start(t);
  const live = await nodes.live("n", {}, client);
  await machines.deliver(live);
  const [survivor] = machines.asked("/watch");
  machines.dead = new Set([1, 2, 3].filter((id) => id !== survivor));
  const added = await machines.join();
  machines.signal();
  await machines.learned(added);
  await live.close();
  Object.assign(nodes, { requests: [], reports: [] });
  for (let count = 0; count < 4; count++) await nodes.live("n", {}, client);
  await until(() => nodes.reports.length >= 4);
  deepEqual([...nodes.requests, ...nodes.reports].filter(({ node }) => machines.dead.has(node)), []);
  machines.dead.clear();
  nodes.nodes[survivor - 1].stop();
  added.stop();
  equal((await client.get("n", "k")).value, 1);
});

const member = (id, isDead = false) => ({ id, http: `n${id}:1`, role: "learner", reachable: !isDead });
const addresses = (nodes) => nodes.all.map(({ address }) => address);

test("there is no early discovery if it is denied or turned off", () => {
  for (const isDenied of [true, false]) {
    const nodes = new Nodes("n1:1", false, isDenied ? 60_000 : 86_400_000);
    nodes.discovered([member(1)], 1);
    if (isDenied) nodes.discoveryDenied();
    nodes.membersChanged(nodes.pick(false));
    nodes.attemptFailed();
    deepEqual([nodes.nextDiscovery(), nodes.startDiscovery(false)], [undefined, undefined]);
  }
});

test("dead learners do not crowd out live members", () => {
  const nodes = new Nodes("n0:1", false, 60_000);
  nodes.discovered(Array.from({ length: 40 }, (_, id) => member(id)), null);
  nodes.discovered(Array.from({ length: 41 }, (_, id) => member(id, id < 40)), null);
  equal(nodes.all.length, 17);
  for (let count = 0; count < 20; count++) equal(nodes.pick(false).address, "n40:1");
  nodes.discovered([member(40)], null);
  deepEqual(addresses(nodes), ["n0:1", "n40:1"]);
  equal(nodes.pick(false).address, "n40:1");
});

test("a late response does not replace a newer list", () => {
  const nodes = new Nodes("a:1", false, 60_000);
  nodes.discovered([member(3)], null, 2);
  nodes.discovered([member(2)], null, 1);
  deepEqual(addresses(nodes), ["a:1", "n3:1"]);
});

test("an unlisted endpoint is avoided only if the members are reachable", () => {
  for (const isProxy of [true, false]) {
    const nodes = new Nodes("name:1", false, 60_000);
    const endpoint = nodes.pick(false);
    nodes.recordResponse(endpoint, 1, 2);
    nodes.discovered([member(1), member(2)], 2);
    if (!isProxy) nodes.recordResponse(nodes.pick(true), 2, 2);
    nodes.markUnresponsive(endpoint);
    nodes.attemptFailed();
    equal(nodes.startDiscovery(false) === undefined, isProxy);
    nodes.discovered([member(1, true), member(2)], 2);
    endpoint.suspectUntil = 0;
    equal(nodes.pick(false) === endpoint, isProxy);
  }
});
