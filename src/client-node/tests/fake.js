// A fake cluster of HTTP servers with scriptable faults, backed by a small in-memory store. The
// store only implements idempotency keys, revisions and resumable watches.

import { createHash } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { Client, LiveConfig } from "../dist/index.js";
import { ownIp } from "./support.js";

// A reply is a function that writes an HTTP response.

export const reply = (status, document, headers = {}) => (response) => {
  const isText = typeof document === "string" || document instanceof Uint8Array;
  response.writeHead(status, { "content-type": "application/json", ...headers });
  response.end(isText ? document : JSON.stringify(document));
};

export function problem(code, status, { retryAfter, ...fields } = {}) {
  const retryable = [429, 503, 504].includes(status);
  const applied = status === 504 ? "unknown" : "no";
  const document = { code, status, detail: `words about ${code}`, request_id: "r-1", retryable, applied, ...fields };
  const headers = { "content-type": "application/problem+json", ...(retryAfter && { "retry-after": retryAfter }) };
  return reply(status, document, headers);
}

export const silence = () => {};
export const cut = (response) => response.destroy();

/** Adds up the outcomes in the reports that a node accepted. Without `key`, includes every rollout. */
export function sumOutcomes(reports, key) {
  const accepted = reports.filter(({ method, status }) => method === "PUT" && status < 300);
  const items = accepted.flatMap(({ body }) => JSON.parse(body).outcomes ?? []);
  const sum = (name) => items.reduce((total, item) => total + (!key || item.key === key ? item[name] : 0), 0);
  const names = ["stable_uses", "stable_failures", "candidate_uses", "candidate_failures"];
  return Object.fromEntries(names.map((name) => [name, sum(name)]));
}

export function bookmark(revision, report = undefined) {
  return `id: ${revision}\nevent: bookmark\ndata: ${JSON.stringify({ revision, report })}\n\n`;
}

/** Encodes a watch event. `more` is true if more events follow in the same revision. */
function event(entry, more, allowsFallback) {
  const kind = entry.deleted ? "delete" : "set";
  const data = JSON.stringify({ ...masked(entry), ...(allowsFallback && { allows_fallback: true }) });
  return `id: ${more ? "0" : ""}${entry.revision}\nevent: ${kind}\ndata: ${data}\n\n`;
}

const masked = (entry) => (entry.secret || entry.erased ? { ...entry, value: "********" } : entry);
class RevealDenied extends Error {}
const environmentsOf = (env = "base") => [...new Set([env, ...(env === "edge" ? ["production"] : []), "base"])];

/** Returns the index of an entry's layer in a list of layers or a tenant pattern, or -1. */
function layerIn(layers, { namespace }) {
  const matches = (layer) => layer === namespace || (layer.endsWith("*") && namespace.startsWith(layer.slice(0, -1)));
  return layers.split(",").findIndex(matches);
}

class Node {
  port = 0;

  constructor(cluster, id) {
    Object.assign(this, { cluster, id });
  }

  get address() {
    return `${this.cluster.host}:${this.port}`;
  }

  async start() {
    this.server = this.cluster.createServer(async (incoming, response) => {
      const body = await incoming.toArray().then((chunks) => Buffer.concat(chunks).toString(), () => undefined);
      if (body === undefined) return;
      const { pathname: path, searchParams } = new URL(incoming.url, "http://node");
      const { method, headers } = incoming;
      const request = { node: this.id, method, path, params: Object.fromEntries(searchParams), headers, body };
      const isReport = path.startsWith("/api/v1/clients/");
      const respond = isReport ? this.cluster.report(request) : this.cluster.respond(request);
      const { revision, leader, id } = this.cluster;
      response.setHeader("x-config-node", this.id).setHeader("x-config-revision", revision);
      response.setHeader("x-config-cluster", id);
      if (leader) response.setHeader("x-config-leader", leader);
      response.on("finish", () => (request.status = response.statusCode));
      respond(response);
    });
    await once(this.server.listen(this.port, this.cluster.host), "listening");
    this.port = this.server.address().port;
  }

  cut() {
    this.server.closeAllConnections();
  }

  stop() {
    this.server.close();
    this.cut();
  }
}

export class Cluster {
  host = ownIp();
  createServer = createServer;
  id = "cluster-1";
  /** False simulates rollouts that were stored before rollouts had IDs. */
  hasRolloutIds = true;
  /** False keeps overridden entries unknown to the client, as in a cache file. */
  listsOverridden = true;
  /** Where the caller is not allowed to reveal secrets, as `NAMESPACE` or `NAMESPACE:ENV`. */
  unrevealable = [];
  revision = 0;
  oldestRevision = 0;
  bookmarkMs = 100;
  leader = 1;
  log = [];
  requests = [];
  /** Client reports are recorded and scripted separately, because they can arrive at any time. */
  reports = [];
  reportScript = () => undefined;
  nodes = [];
  members = [];
  /** Messages logged by live configs. */
  logged = [];
  logger = { warn: (line) => this.logged.push(line), info: (line) => this.logged.push(`info: ${line}`) };
  #script = () => undefined;
  #responses = new Map();
  #changes = new EventEmitter();
  #plainWrites = new WeakSet();

  static async start(t, settings = {}) {
    const cluster = Object.assign(new Cluster(), { t }, settings);
    t.defer(() => cluster.stop());
    for (const id of [1, 2, 3]) cluster.members.push(await cluster.add(id));
    return cluster;
  }

  get endpoints() {
    return this.nodes.map((node) => node.address);
  }

  /** Creates a client for the first `count` nodes. */
  connect(options = {}, count = 3) {
    const client = new Client(this.endpoints.slice(0, count), options);
    this.t.defer(() => client.close());
    return client;
  }

  async live(namespace, options = {}, client = this.connect()) {
    const live = await LiveConfig.start(client, namespace, { logger: this.logger, ...options });
    this.t.defer(() => live.close());
    return live;
  }

  async add(id) {
    const node = new Node(this, id);
    this.nodes.push(node);
    await node.start();
    return node;
  }

  start = () => Promise.all(this.nodes.map((node) => node.start()));
  stop = () => this.nodes.forEach((node) => node.stop());
  writes = () => this.requests.filter(({ method }) => method !== "GET");
  reads = () => this.requests.filter(({ method, path }) => method === "GET" && path !== "/api/v1/cluster");
  requestsTo = (part) => this.requests.filter(({ path }) => path.includes(part));

  /** Installs a handler that runs before the default one on every node, replacing any previous script. */
  script(script) {
    this.#script = script;
  }

  /** Stubs the response for all requests whose path contains `part`. */
  stub(part, respond) {
    this.script(({ path }) => path.includes(part) && respond);
  }

  /** Simulates a write by another client and returns its revision. */
  put(namespace, key, value, env) {
    return this.putTogether(namespace, { [key]: value }, env);
  }

  putTogether(namespace, values, env) {
    this.change(...Object.entries(values).map(([key, value]) => ({ namespace, key, value, env })));
    return this.revision;
  }

  /** Applies operations in a single revision. An operation without a value is a delete. */
  change(...operations) {
    const revision = ++this.revision;
    const entries = operations.map(({ namespace, key, env = "base", value, secret, isUndo, ...options }) => {
      const previous = this.entry(namespace, key, env);
      const [version, deleted] = [(previous?.version ?? 0) + 1, value === undefined];
      const isStep = this.hasRolloutIds && key.startsWith("rollout/") && !deleted;
      const id = isStep && { rollout_id: previous?.rollout_id ?? version };
      const rollout = { ...id, rollout_users: options.rollout_users, rollout_guarded: options.rollout_guarded };
      this.log.push({ namespace, key, env, value, secret, deleted, version, revision, ...rollout });
      if (!secret && !deleted && !isUndo) this.#plainWrites.add(this.log.at(-1));
      return this.log.at(-1);
    });
    this.#changes.emit("change");
    return entries;
  }

  entry(namespace, key, env = "base", version = undefined) {
    const versions = this.log.filter((each) => each.namespace === namespace && each.key === key && each.env === env);
    return versions.at(version ? version - 1 : -1);
  }

  /** Returns the latest version of each entry that a reader can see, including deletions. */
  #latest(layers, env) {
    const all = this.log.filter((entry) => layerIn(layers, entry) >= 0 && environmentsOf(env).includes(entry.env));
    return all.filter((entry) => entry === this.entry(entry.namespace, entry.key, entry.env));
  }

  /** Erases all but the current version of an entry, and sends a bookmark that requests a report. */
  erase(namespace, key, env = "base") {
    const { version: current } = this.entry(namespace, key, env);
    for (let version = 1; version < current; version++) this.entry(namespace, key, env, version).erased = true;
    this.#changes.emit("change");
  }

  compact() {
    this.oldestRevision = this.revision + 1;
  }

  /** Simulates a restore from a backup at `revision` with a new cluster ID, followed by `writes` unrelated writes. */
  restore(revision, writes = 0) {
    for (const node of this.nodes) node.cut();
    this.id += "-restored";
    this.revision = revision;
    this.log = this.log.filter((entry) => entry.revision <= revision);
    for (let value = 0; value < writes; value++) this.put("elsewhere", "k", value);
  }

  respond(request) {
    this.requests.push(request);
    return this.#script(request) || this.handle(request);
  }

  report(request) {
    this.reports.push(request);
    return this.reportScript(request) || (request.method === "PUT" ? reply(200, { interval_ms: 30_000 }) : reply(204));
  }

  handle(request) {
    try {
      return this.#route(request);
    } catch (error) {
      if (error instanceof RevealDenied) return problem("PERMISSION_DENIED", 403);
      throw error;
    }
  }

  /** Masks, withholds or reveals a secret. */
  #shown(entry, request) {
    if (!entry.secret || entry.deleted || !request?.params.reveal) return masked(entry);
    const { headers } = request;
    const listed = headers["x-config-secrets"] ?? "*";
    if (listed === "*" || listed.split(",").map(decodeURIComponent).includes(entry.key)) {
      const scopes = [entry.namespace, `${entry.namespace}:${entry.env}`];
      if (!scopes.some((scope) => this.unrevealable.includes(scope))) return entry;
      if (!headers["x-config-withhold"]) throw new RevealDenied();
    }
    return { ...entry, value: null };
  }

  #route(request) {
    const { method, params, headers } = request;
    const [resource, namespace, key] = request.path.split("/").slice(3).map(decodeURIComponent);
    if (Number(params.min_revision) > this.revision) return problem("STALE", 503);
    if (method !== "GET" && ["configs", "txn"].includes(resource)) {
      if (!this.leader) return problem("NO_LEADER", 503);
      const id = headers["idempotency-key"];
      if (!this.#responses.has(id)) this.#responses.set(id, this.#apply(request, namespace, key));
      return this.#responses.get(id);
    }
    if (resource === "cluster") {
      const members = this.members.map(({ id, address }) => ({ id, http: address }));
      return reply(200, { cluster_id: this.id, leader_id: this.leader, members });
    }
    if (resource === "watch") return this.#watch(params);
    const masks = this.listsOverridden && headers["x-config-overridden"];
    if (resource === "tenants") return this.#tenants(namespace, request, masks);
    if (resource === "resolve") {
      const content = this.resolve(namespace, params.env, request, masks);
      const etag = `"${createHash("sha256").update(JSON.stringify({ ...content, revision: 0 })).digest("hex")}"`;
      return headers["if-none-match"] === etag ? reply(304, "", { etag }) : reply(200, content, { etag });
    }
    const entry = resource === "configs" && this.entry(namespace, key, params.env, params.version);
    return entry && !entry.deleted ? reply(200, this.#shown(entry, request)) : problem("NOT_FOUND", 404);
  }

  #apply({ method, params, body }, namespace, key) {
    if (namespace === undefined) {
      const entries = params.dry_run ? [] : this.change(...JSON.parse(body).success);
      const results = entries.map((entry) => ({ op: entry.deleted ? "delete" : "set", entry }));
      return reply(200, { succeeded: true, revision: this.revision, results });
    }
    const [entry] = this.change({ namespace, key, ...(method === "DELETE" ? params : JSON.parse(body)) });
    return method === "DELETE" ? reply(204) : reply(200, entry);
  }

  #tenants(pattern, request, masks) {
    const { env, after_revision: after } = request.params;
    if (Number(after) + 1 < this.oldestRevision) return problem("REVISION_COMPACTED", 410);
    const isServed = (entry) => {
      const layers = pattern.replace(/^[^,]+/, layerIn(pattern, entry) === 0 ? entry.namespace : "none");
      const { namespaces, sources } = this.resolve(layers, env);
      return namespaces[entry.key] === entry.namespace && sources[entry.key] === entry.env;
    };
    const items = this.#latest(pattern, env)
      .filter((entry) => (after ? entry.revision > after : !entry.deleted))
      .map((entry) => (!masks || isServed(entry) ? this.#shown(entry, request) : masked(entry)));
    return reply(200, { items, next_cursor: null, revision: this.revision });
  }

  resolve(namespace, environment = "base", request = undefined, listsOverridden = false) {
    const layers = namespace.split(",");
    const environments = environmentsOf(environment);
    const resolved = new Map();
    for (const key of [...new Set(this.log.map((entry) => entry.key))].sort()) {
      const all = layers.flatMap((layer) => environments.map((env) => this.entry(layer, key, env)));
      const nearest = all.find((entry) => entry && !entry.deleted);
      if (nearest) resolved.set(key, nearest);
    }
    const layerOf = (entry) => layers.indexOf(entry.namespace);
    const visible = [...resolved].filter(([key, entry]) => {
      return layerOf(resolved.get(key.replace(/^rollout\//, "")) ?? entry) >= layerOf(entry);
    });
    const shown = visible.map(([, entry]) => this.#shown(entry, request));
    const secretKeys = shown.filter(({ secret }) => secret).map(({ key }) => key);
    const listsSecrets = request?.headers["x-config-secrets"] && secretKeys.length > 0;
    const guardedKeys = shown.filter((entry) => entry.rollout_guarded).map(({ key }) => key);
    const column = (name) => Object.fromEntries(shown.map((entry) => [entry.key, entry[name]]));
    const overridden = this.#latest(namespace, environment)
      .filter((entry) => !entry.deleted && !visible.some(([, served]) => served === entry))
      .map(({ namespace, env, key, version, secret }) => ({ namespace, environment: env, key, version, secret }));
    return {
      namespace,
      environment,
      values: column("value"),
      sources: column("env"),
      ...(layers.length > 1 && { namespaces: column("namespace") }),
      versions: column("version"),
      ...(visible.some(([, entry]) => entry.rollout_id) && { rollout_ids: column("rollout_id") }),
      ...(visible.some(([, entry]) => entry.rollout_users) && { rollout_users: column("rollout_users") }),
      ...(guardedKeys.length > 0 && { guarded_rollouts: guardedKeys }),
      ...(listsOverridden && { overridden }),
      ...(listsSecrets && { secret_keys: secretKeys }),
      revision: this.revision,
    };
  }

  #watch({ from_revision: from, namespace }) {
    let position = from ? from - 1 : this.revision;
    if (position + 1 < this.oldestRevision) {
      return problem("REVISION_COMPACTED", 410, { oldest_revision: this.oldestRevision });
    }
    return (response) => {
      const send = () => {
        const entries = this.log.filter((entry) => {
          return entry.revision > position && (!namespace || layerIn(namespace, entry) >= 0);
        });
        position = Math.max(position, this.revision);
        const events = entries.map((entry, at) => {
          return event(entry, entries[at + 1]?.revision === entry.revision, this.#plainWrites.has(entry));
        });
        // Request a report, as the server does while a user is waiting for clients to apply a
        // write.
        response.write(events.join("") || bookmark(this.revision, true));
      };
      response.writeHead(200, { "content-type": "text/event-stream" });
      response.write(bookmark(Math.min(position, this.revision)));
      if (position < this.revision) send();
      const timer = setInterval(send, this.bookmarkMs).unref();
      this.#changes.on("change", send);
      response.on("close", () => {
        clearInterval(timer);
        this.#changes.off("change", send);
      });
    };
  }
}
