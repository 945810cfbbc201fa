// Runs the test cases shared with the Python SDK. See tests/sdk-cases/README.md for the format.
//
// A case runs against the fake nodes, or after `real_node` against its own real cluster. A case that needs nothing
// from the fake nodes also runs against a shared real cluster. Each real cluster has three nodes behind a proxy.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, describe } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, isDeepStrictEqual } from "node:util";
import { gzipSync } from "node:zlib";
import { Client, LiveTenants, Prompt, Txn, version } from "../dist/index.js";
import { ExitHooks } from "../dist/exit.js";
import { Schedule } from "../dist/schedule.js";
import { bookmark, Cluster, cut, problem, reply, silence, sumOutcomes } from "./fake.js";
import { RealCluster } from "./real.js";
import { isolated, isPortable, Writer } from "./shared-cluster.js";
import { cli, KEY, LIMIT_MS, reaches, ROOT, settings, tempDir, test, text } from "./support.js";

const TOKEN = /"(?:\\.|[^"\\])*"|[\w.*/-]+:|./g;
const STEP = /^(?:(until) |repeat (\d+) )?([\w.]+)(.*?)(?: -> (.*))?$/;
const SECONDS = /^(\w*timeout|max_age|watch_silence|discovery_interval|bookmark)(_seconds)?$/;
const ROOT_TOKEN = "root-token-of-the-shared-sdk-test-cases";
const PARSERS = {
  settings,
  tuned(values) {
    if (typeof values.temperature === "string") throw new TypeError("temperature: must be a number");
    return settings(values);
  },
  exclusive: (values) => (values.a === 2 && values.b === 2 ? assert.fail("a and b are exclusive") : values),
  async: async (values) => settings(values),
  empty: (values) => assert.deepEqual(values, {}),
  prompt(values) {
    const prompt = new Prompt(values["prompt/greet"]);
    return prompt.request({ shop: "" }) && prompt;
  },
};
const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

/** Splits `1, "a", name: {key: 2}` into positional and named values. */
function parse(source) {
  let [document, depth, hasNames] = ["[", 0, false];
  for (let token of source.match(TOKEN) ?? []) {
    depth += "[{".includes(token) - "]}".includes(token);
    if (token.endsWith(":") && token !== ":") {
      if (depth === 0 && !hasNames) [document, hasNames] = [`${document}{`, true];
      token = `"${token.slice(0, -1)}":`;
    }
    document += token;
  }
  const values = JSON.parse(document + (hasNames ? "}]" : "]"));
  return hasNames ? [values.slice(0, -1), values.at(-1)] : [values, {}];
}

function select(value, [name, ...rest]) {
  if (name === undefined || value == null) return value;
  if (name === "*") return value.map((item) => select(item, rest));
  if (name === "unique") return [...new Set(select(value, ["*", ...rest]))].sort((a, b) => (a < b ? -1 : 1));
  if (name === "class") return value.constructor.name;
  if (name === "age") return value.ageMs / 1000;
  if (name === "json") return select(JSON.parse(value.body), rest);
  return select(/^-\d/.test(name) ? value.at(name) : value[name in value ? name : camel(name)], rest);
}

function matches(expected, actual, bound) {
  if (expected === null || actual == null) return expected === (actual ?? null);
  if (actual instanceof Date) return matches(expected, actual.toISOString(), bound);
  if (typeof expected === "object") {
    const shape = (value) => [typeof value, Array.isArray(value), ...Object.keys(value).sort()].join();
    const keys = Object.keys(expected);
    return shape(expected) === shape(actual) && keys.every((key) => matches(expected[key], actual[key], bound));
  }
  if (/^~/.test(expected)) return new RegExp(expected.slice(1)).test(actual);
  if (/^\?/.test(expected)) return isDeepStrictEqual((bound[expected] ??= actual), actual);
  if (/^!/.test(expected)) return bound[expected.replace("!", "?")] !== actual;
  if (/^(>=|<) /.test(expected)) return expected[0] === "<" ? actual < expected.slice(2) : actual >= expected.slice(2);
  return expected === actual;
}

/** Encodes `KIND REVISION [KEY [ID]]` or `error CODE [retryable]`. An object is sent as JSON. */
function sse(event) {
  if (typeof event === "object") return JSON.stringify(event);
  const [kind, revision, key, id = revision] = event.split(" ");
  if (kind === "error") return `event: error\ndata: ${JSON.stringify({ code: revision, retryable: !!key })}\n\n`;
  if (kind === "report") return bookmark(Number(revision), true);
  const entry = key && { namespace: "n", key, env: "base", value: 1, version: 1, deleted: kind === "delete" };
  const data = JSON.stringify({ revision: Number(revision), ...entry });
  return `${id === "none" ? "" : `id: ${id}\n`}event: ${kind}\ndata: ${data}\n\n`;
}

async function take(iterator, count) {
  const results = await Promise.all(Array.from({ length: count }, () => iterator.next()));
  return results.filter(({ done }) => !done).map(({ value }) => value);
}

/** Writes a master key and a root token, and returns the server flags that use them. */
function authFlags(directory) {
  const files = { "master-key": Buffer.from(KEY).toString("base64"), "bootstrap-token": ROOT_TOKEN };
  return Object.entries(files).map(([name, content]) => {
    writeFileSync(join(directory, name), content, { mode: 0o600 });
    return `--${name}-file=${join(directory, name)}`;
  });
}

/** Creates the state for one test case. Its properties are the available commands. */
function commands(nodes, directory, { confirmsLoad }) {
  const faults = [];
  const addFault = (respond, fault = {}) => void faults.push({ times: Infinity, ...fault, respond });
  const respond = (request) => {
    const attributes = { path: request.path, method: request.method, node: request.node, body: request.body };
    attributes.authorization = request.headers.authorization;
    const fault = faults.find((rule) => {
      if (rule.times === 0 || request.path.includes("/clients/") !== (rule.path === "/clients/")) return false;
      return Object.entries(attributes).every(([name, value]) => new RegExp(rule[name] ?? "").test(value));
    });
    if (!fault) return undefined;
    if (--fault.times === 0 && fault.afterwards) it.run(fault.afterwards);
    if (fault.apply) nodes.handle(request);
    return async (response) => {
      if (fault.delay) await sleep(fault.delay * 1000);
      for (const header of Object.entries(fault.headers ?? {})) response.setHeader(...header);
      (fault.respond ?? nodes.handle(request))(response);
    };
  };
  nodes.script(respond);
  nodes.reportScript = respond;
  const cacheFile = join(directory, "cache");
  const schedule = new Schedule();
  const parses = [];
  const counted = (name) => name && ((values) => parses.push(name) && PARSERS[name](values));
  const parserOf = (name, field) => (field ? (values) => ({ [field]: new Prompt(values[field]) }) : counted(name));
  const put = (scope, revisions, fields) => {
    const [namespace, env] = scope.split(":");
    const operation = ([key, value]) => ({ namespace, env, key, value: value ?? undefined, ...fields });
    for (const values of revisions) nodes.change(...Object.entries(values).map(operation));
  };
  /** Sends all requests of the case through a new proxy in front of a real cluster. */
  const useReal = async (real, token, options) => {
    const proxy = await real.proxy(nodes.t, options);
    const connect = (token) => {
      const client = new Client(proxy.address, { timeoutMs: LIMIT_MS, token });
      nodes.t.defer(() => client.close());
      return client;
    };
    reports = () => proxy.requests.filter(({ path }) => path.startsWith("/api/v1/clients/"));
    it.client = connect(token);
    return connect;
  };
  let reports = () => nodes.reports;
  let watch, items, prompt;
  const it = {
    // SDK commands
    client: nodes.connect(),
    txn: new Txn(),
    changes: [],
    errors: [],
    log: nodes.logged,
    connect: ({ nodes: count, ...options } = {}) => void (it.client = nodes.connect(options, count)),
    knownNodes: () => it.client.core.nodes.all.map(({ address }) => ({ id: nodes.endpoints.indexOf(address) + 1 })),
    watch: (namespace, options) => void (watch = it.client.watch(namespace ?? undefined, options)),
    paginate(namespace, options) {
      items = it.client.paginate((cursor) => it.client.list(namespace, { ...options, cursor }));
    },
    nextItems: (count) => take(items, count),
    async next(count) {
      const events = await take(watch, count);
      return events.map(({ kind, revision, entry }) => `${kind} ${revision} ${entry?.key ?? ""}`.trim());
    },
    async follow(namespace, { parse, promptField, failIn, ...options } = {}, source = it.client) {
      const fail = ({ values }) => {
        if (values.k) throw new RangeError(values.k);
      };
      options.onChange = (state) => it.changes.push(state) && failIn === "on_change" && fail(state);
      options.onError = (error) => it.errors.push(error);
      options.cacheKey &&= Buffer.from(options.cacheKey);
      it.live = await nodes.live(namespace, { ...options, parse: parserOf(parse, promptField) }, source);
      if (confirmsLoad) await it.live.refresh({ maxAgeMs: 0, timeoutMs: LIMIT_MS });
      if (failIn === "subscriber") it.live.subscribe(async (state) => fail(state));
      return it.live;
    },
    followValues: (values, options) => it.follow("n", options, values),
    async followTenants(pattern, { parse, promptField, ...options } = {}, source = it.client) {
      Object.assign(options, { onError: (error) => it.errors.push(error), logger: nodes.logger });
      options.cacheKey &&= Buffer.from(options.cacheKey);
      const live = await LiveTenants.start(source, pattern, { ...options, parse: parserOf(parse, promptField) });
      nodes.t.defer(() => live.close());
      if (confirmsLoad) await live.refresh({ maxAgeMs: 0, timeoutMs: LIMIT_MS });
      return (it.live = live);
    },
    followTenantValues: (values, options) => it.followTenants("t/*,n", options, values),
    parses: () => parses.splice(0).length,
    prompt: (...args) => (prompt = it.live.prompt(...args)),
    typedPrompt(...args) {
      const [key, user] = args.splice(-2);
      return (prompt = it.live.valueFor(...args, user)[key]);
    },
    track(...args) {
      const { fails, reads = true } = args.at(-1)?.constructor === Object ? args.pop() : {};
      const work = (snapshot) => {
        if (reads) void snapshot.values;
        return { variant: snapshot.variant([args.at(-2)].flat()[0]) };
      };
      if (!fails) return it.live.track(...args, work);
      const error = new Error("the work failed");
      const fail = async (snapshot) => work(snapshot) && Promise.reject(error);
      return assert.rejects(it.live.track(...args, fail), (thrown) => thrown === error);
    },
    render(variables) {
      const [{ content }] = prompt.request(variables).messages;
      assert.equal(prompt.attributes["feature_flag.result.variant"], prompt.variant);
      assert.equal(prompt.attributes["gen_ai.prompt.version"], prompt.variant);
      return { text: content, variant: prompt.variant, model: prompt.model };
    },
    renderText: (variables) => ({ text: prompt.text(variables), variant: prompt.variant }),
    renderParts: (variables) => ({ ...prompt.parts(variables), variant: prompt.variant }),
    rejectedTenants: () => [...it.live.errors().keys()].sort(),
    close: () => it.live.close().then(() => it.live),
    waitForRevision: (revision, seconds) => it.live.waitForRevision(revision, seconds * 1000),
    sync: () => reaches(it.live, nodes.revision).then(() => it.live),
    variant: async (user, key) => (await it.sync()).snapshotFor(user).variant(key),
    writeFile: (name, content) => writeFileSync(join(directory, name), content),
    readFile: (name) => text(directory, name),
    cached: () => (existsSync(cacheFile) ? JSON.parse(text(cacheFile).split("\n")[2]) : null),
    async saved() {
      it.put("n", { k: 0 }, { k: 1 });
      await it.follow("n", { cacheFile }).then(it.close);
      assert.deepEqual(readdirSync(directory).map((name) => statSync(join(directory, name)).mode & 0o777), [0o600]);
      it.connect();
      it.forgetRequests();
    },
    reportQuickly: () => it.reply(200, { interval_ms: 1000 }, { path: "/clients/", method: "PUT" }),
    schedule: {
      sending: (now, report) => schedule.sending(now * 1000, report),
      changed: (now, report) => schedule.changed(now * 1000, report),
      accepted: (now, interval) => schedule.accepted(now * 1000, interval * 1000),
      failed: (now, status) => schedule.failed(now * 1000, status ?? undefined),
    },
    due: () => schedule.due / 1000,
    askForRevision: (revision) => (schedule.requestedRevision = revision),

    // Cluster commands
    async realNode({ auth } = {}) {
      const token = auth && ROOT_TOKEN;
      const real = await (await RealCluster.start(nodes.t, 3, auth && authFlags(directory))).ready();
      const connect = await useReal(real, token);
      const url = `http://${real.endpoints[0]}/api/v1/clients?env=production&consistency=linearizable&namespace=`;
      const headers = auth && { authorization: `Bearer ${token}` };
      const listClients = async (namespace = "n") => (await fetch(url + namespace, { headers })).json();
      it.cli = (...args) => {
        const env = { LLM_CONFIG_ENDPOINTS: real.endpoints[0], LLM_CONFIG_TOKEN: token, XDG_CONFIG_HOME: directory };
        const { status, stdout, stderr } = spawnSync(cli(), ["--timeout=60", ...args], { env, encoding: "utf8" });
        return { exitCode: status, stdout, stderr };
      };
      it.connectAs = (role) => {
        const { stdout } = it.cli("token", "create", role, "--role", role, "--output", "json");
        it.client = connect(JSON.parse(stdout).token);
      };
      it.clients = async (namespace) => (await listClients(namespace)).items;
      it.lockedOut = async (namespace) => (await listClients(namespace)).locked_out;
    },
    async useSharedCluster(real) {
      // Only a waiting user makes a real node request reports.
      await useReal(real, ROOT_TOKEN, { reportIntervalMs: 1000 });
      const writer = new Writer(it.client);
      const record = () => (nodes.revision = writer.revisions.at(-1));
      it.put = (scope, ...revisions) => writer.put(scope, revisions, { secret: false }).then(record);
      it.putSecrets = (scope, ...revisions) => writer.put(scope, revisions, { secret: true }).then(record);
      it.change = (operation) => writer.startRollout(operation).then(record);
      it.translate = (expected) => writer.translate(expected);
    },
    translate: (expected) => expected,
    nodes: (changed) => Object.assign(nodes, changed),
    async members(...ids) {
      nodes.members = await Promise.all(ids.map((id) => nodes.nodes[id - 1] ?? nodes.add(id)));
    },
    stop: (...ids) => (ids.length ? ids.forEach((id) => nodes.nodes[id - 1].stop()) : nodes.stop()),
    start: nodes.start,
    disconnect: () => nodes.nodes.forEach((node) => node.cut()),
    compact: () => nodes.compact(),
    restore: (...args) => nodes.restore(...args),
    change: (...operations) => nodes.change(...operations),
    put: (scope, ...revisions) => put(scope, revisions),
    putSecrets: (scope, ...revisions) => put(scope, revisions, { secret: true }),
    undo: (scope, ...revisions) => put(scope, revisions, { isUndo: true }),
    erase(scope, key) {
      const [namespace, env] = scope.split(":");
      nodes.erase(namespace, key, env);
    },
    burst(first, last) {
      for (let k = first; k <= last; k++) for (const scope of ["n", "n:staging"]) it.put(scope, { k });
    },
    requests: (path = "") => nodes.requestsTo(path),
    reads: nodes.reads,
    writes: nodes.writes,
    reports: (part = "") => reports().filter(({ path }) => path.includes(part)),
    report: () => JSON.parse(reports().findLast(({ method }) => method === "PUT")?.body ?? "null"),
    outcomes: (key) => sumOutcomes(reports(), key),
    forgetRequests: () => nodes.requests.splice(0),

    // Fault injection
    heal: () => faults.splice(0),
    serve: (fault) => addFault(undefined, fault),
    cut: (fault) => addFault(cut, fault),
    hang: (fault) => addFault(silence, fault),
    reject: (code, status, fault) => addFault(problem(code, status, fault?.fields), fault),
    reply(status, body, fault) {
      const compressed = fault.gzip && reply(status, gzipSync(JSON.stringify(body)), { "content-encoding": "gzip" });
      addFault(compressed || reply(status, body), fault);
    },
    stream(...events) {
      const { then = "hang", missingBytes = 0, pieceBytes = 1e6, duration = 0, ...fault } = events.pop();
      const data = events.map(sse).join("");
      const pieces = data.slice(0, data.length - missingBytes).match(new RegExp(`.{1,${pieceBytes}}`, "gs"));
      addFault(async (response) => {
        response.writeHead(200, { "content-type": "text/event-stream" });
        for (const piece of pieces) {
          if (response.destroyed) return;
          response.write(piece);
          await sleep((duration * 1000) / pieces.length + 1);
        }
        ({ hang: silence, cut, end: () => response.end() })[then](response);
      }, { path: "/watch", ...fault });
    },
  };
  return it;
}

async function runCase(t, steps, { sharedCluster, ...options }) {
  const directory = tempDir(t);
  const it = commands(await Cluster.start(t), directory, options);
  if (sharedCluster) await it.useSharedCluster(sharedCluster);
  const bound = { "?sdk": `node ${version}` };
  const option = ([name, value]) => {
    if (SECONDS.test(name)) return [`${camel(SECONDS.exec(name)[1])}Ms`, value * 1000];
    return [camel(name), name.endsWith("_file") ? join(directory, value) : value];
  };

  async function attempt(command, source, expected) {
    const [[args, options], [positional, paths]] = [parse(source), parse(it.translate(expected))];
    if (["client.commit", "client.propose"].includes(command)) args.unshift(it.txn);
    if (["client.changes", "client.list_rollouts"].includes(command)) args[0] ??= undefined;
    if (Object.keys(options).length) args.push(Object.fromEntries(Object.entries(options).map(option)));
    const names = camel(command).split(".");
    const [owner, name] = [select(it, names.slice(0, -1)), names.at(-1)];
    assert.ok(name in owner, `unknown command: ${command}`);
    const call = async () => (typeof owner[name] === "function" ? owner[name](...args) : owner[name]);
    const result = await call().catch((error) => (paths.class ? error : Promise.reject(error)));
    if (paths.class && !(result instanceof Error)) return `no error, but ${inspect(result)}`;
    const selected = Object.keys(paths).map((path) => [path, select(result, path.split("."))]);
    const [wanted, actual] = positional.length ? [positional, [result]] : [paths, Object.fromEntries(selected)];
    return matches(wanted, actual, bound) ? "" : inspect(actual, { depth: 5 });
  }

  it.run = async (step) => {
    const [, until, repeat = 1, command, source, expected = ""] = STEP.exec(step);
    // Shorter than the report interval, so that a periodic report cannot satisfy the step.
    const deadline = Date.now() + (until ? 25_000 : 0);
    for (let round = 1; round <= repeat; round++) {
      const filled = source.replace(/\?\w+/g, (name) => bound[name]).replaceAll("$i", round);
      for (let mismatch; (mismatch = await attempt(command, filled, expected)); await sleep(10)) {
        assert.ok(Date.now() < deadline, `${step}\ngot ${mismatch}`);
      }
    }
  };
  for (const step of steps) await it.run(step);
}

// A failed test sets this process's exit code, so every later case would report a crash. See exit.test.js instead.
Object.defineProperty(ExitHooks.shared(), "exit", { value: "expected" });

const sharedCleanups = [];
let sharedCluster;
after(() => sharedCleanups.reduceRight((before, step) => before.finally(step), Promise.resolve()));

async function startSharedCluster() {
  const t = { defer: (step) => sharedCleanups.push(step) };
  return (await RealCluster.start(t, 3, authFlags(tempDir(t)))).ready();
}

const CASES = join(ROOT, "tests/sdk-cases");
for (const file of readdirSync(CASES).filter((name) => name.endsWith(".txt"))) {
  const source = text(CASES, file)
    .replace(/\n +/g, " ")
    .replace(/^((?:python|node|rust|,)+): (.*)|^# .*/gm, (_, sdks, line) => (sdks?.includes("node") ? line : ""));
  // A write that precedes a live config's second load counts as a reload, which keeps no replaced prompt.
  const options = { confirmsLoad: file === "replaced-prompts.txt" };
  describe(file, { concurrency: 4 }, () => {
    for (const [name, ...lines] of source.split("\n## ").slice(1).map((one) => one.split("\n").filter(Boolean))) {
      const rows = lines.filter((line) => line.startsWith("with ")).map((line) => line.slice(5).split(" | "));
      const steps = lines.filter((line) => !line.startsWith("with "));
      for (const row of rows.length ? rows : [[]]) {
        const filled = steps.map((step) => step.replace(/\$(\d)/g, (_, number) => row[number - 1]));
        const title = `${name} ${row.join(" | ")}`.slice(0, 150);
        test(title, (t) => runCase(t, filled, options));
        if (!isPortable(filled)) continue;
        test(`on a real cluster: ${title}`, async (t) => {
          sharedCluster ??= startSharedCluster();
          await runCase(t, isolated(filled), { ...options, sharedCluster: await sharedCluster });
        });
      }
    }
  });
}
