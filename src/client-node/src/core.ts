// The state of a client between calls: its nodes, its token, and the revision that its reads must not go behind.

import { clusterView, decode, Malformed } from "./decode.js";
import { Closed, Rejected } from "./errors.js";
import { classify } from "./failure.js";
import { Fault, Headers, Transport } from "./http.js";
import { Node, Nodes } from "./nodes.js";
import { Options, Settings, settingsOf } from "./options.js";
import { now, Scope, Stop } from "./scope.js";
import { Bearer } from "./token.js";
import { version } from "./version.js";

/** For reading the member list. It only saves a hop, so it must not take much of a call's time. */
const DISCOVERY_TIMEOUT_MS = 1000;

export type Params = Readonly<Record<string, string>>;

export class Core {
  readonly settings: Settings;
  readonly nodes: Nodes;
  readonly bearer: Bearer | undefined;
  readonly transport: Transport;
  readonly #stop = new Stop();
  readonly scope = new Scope([this.#stop]);
  /** The highest revision that this client has seen. */
  revision = 0;
  /** Writes whose answers had no revision, and how many of them a linearizable read has covered. */
  writesWithoutRevision = 0;
  coveredWrites = 0;
  #cluster = "";

  constructor(endpoints: string | readonly string[], options: Options) {
    this.settings = settingsOf(options);
    const { token, tokenFile, tls } = options;
    this.nodes = new Nodes(endpoints, tls !== undefined, this.settings.discoveryIntervalMs);
    this.bearer = token === undefined && tokenFile === undefined ? undefined : new Bearer(token, tokenFile);
    this.transport = new Transport(this.nodes.scheme === "https", tls ?? {}, this.settings.connectTimeoutMs);
  }

  close(): void {
    this.#stop.stop(new Closed("the client is closed"));
    this.transport.close();
  }

  seen(revision: number): void {
    this.revision = Math.max(this.revision, revision);
  }

  /** Remembers the revision of a cache file, unless the nodes are known to be those of another cluster. */
  seenBefore(revision: number, cluster: string): void {
    this.#cluster ||= cluster;
    if (!cluster || cluster === this.#cluster) this.seen(revision);
  }

  /** Forgets the revision when the nodes are those of another cluster, as after a restore. */
  #belongs(cluster: string | undefined): void {
    if (!cluster) return;
    if (this.#cluster && this.#cluster !== cluster) this.revision = 0;
    this.#cluster = cluster;
  }

  url(node: Node, path: string, params: Params = {}): string {
    const query = new URLSearchParams(params).toString();
    return `${this.nodes.scheme}://${node.address}${path}${query && "?"}${query}`;
  }

  headers(more: Headers = {}): Headers {
    const token = this.bearer && { authorization: this.bearer.current() };
    return { "user-agent": `llm-config-client-node/${version}`, "accept-encoding": "gzip", ...more, ...token };
  }

  /** Updates the state after any answer of a node. */
  answered(node: Node, headers: Headers): void {
    this.nodes.answered(node, numberIn(headers, "x-config-node"), numberIn(headers, "x-config-leader"));
    this.#belongs(headers["x-config-cluster"]);
    this.seen(numberIn(headers, "x-config-revision") ?? 0);
  }

  /** The wait before another attempt after the token in these headers was refused; undefined if that is final. */
  again(error: Rejected, { authorization }: Headers): number | undefined {
    return error.status === 401 && authorization ? this.bearer?.refused(authorization, error) : undefined;
  }

  /** Reads the member list when that is due. A failure is ignored. */
  async discover(forLeader: boolean, deadline: number, scope: Scope): Promise<void> {
    if (!this.nodes.discoveryDue(forLeader)) return;
    await this.view(this.nodes.pick(false), Math.min(DISCOVERY_TIMEOUT_MS, (deadline - now()) / 4), scope);
  }

  /**
   * Reads the member list from a node, and returns the id of its cluster.
   * Undefined if the node cannot answer now, empty if the token may not read it or the node does not name it.
   */
  async view(node: Node, timeoutMs: number, scope: Scope): Promise<string | undefined> {
    if (this.bearer?.refusal()) return undefined;
    const silenceMs = Math.min(this.settings.attemptTimeoutMs, timeoutMs);
    const url = this.url(node, "/api/v1/cluster");
    try {
      const send = { method: "GET", url, headers: this.headers(), silenceMs, deadline: now() + silenceMs };
      const answer = await this.transport.send(send, scope);
      const failure = classify(answer);
      if (failure?.kind === "final") {
        this.nodes.discoveryRefused();
        return "";
      }
      if (failure) return undefined;
      const { members, leaderId, clusterId } = decode(clusterView, answer.body);
      this.#belongs(clusterId);
      this.answered(node, answer.headers);
      this.nodes.discovered(members, leaderId);
      return clusterId;
    } catch (error) {
      scope.check();
      if (!(error instanceof Fault || error instanceof Malformed)) throw error;
      this.nodes.silent(node);
      return undefined;
    }
  }
}

export function numberIn(headers: Headers, name: string): number | undefined {
  const text = headers[name] ?? "";
  return /^\d+$/.test(text) ? Number(text) : undefined;
}
