// Client state shared between calls: the node list, the token and the minimum revision for reads.

import { clusterView, decode, Malformed } from "./decode.js";
import { tlsFromEnvironment } from "./environment.js";
import { Closed, Rejected } from "./errors.js";
import { classify } from "./failure.js";
import { Fault, Headers, Transport } from "./http.js";
import { Node, Nodes } from "./nodes.js";
import { Options, Settings, settingsOf } from "./options.js";
import { now, Scope, Stop } from "./scope.js";
import { Bearer } from "./token.js";
import { version } from "./version.js";

/** Timeout for fetching the member list. Kept short because a call may be waiting for it. */
const DISCOVERY_TIMEOUT_MS = 1000;

export type Params = Readonly<Record<string, string>>;

export class Core {
  readonly settings: Settings;
  readonly nodes: Nodes;
  readonly bearer: Bearer | undefined;
  readonly transport: Transport;
  readonly #stop = new Stop();
  readonly scope = new Scope([this.#stop]);
  /** The highest revision this client has seen. */
  revision = 0;
  /** The number of writes that returned no revision, and how many of those were followed by a linearizable read. */
  writesWithoutRevision = 0;
  coveredWrites = 0;
  #cluster = "";

  constructor(endpoints: string | readonly string[], options: Options) {
    this.settings = settingsOf(options);
    const { token, tokenFile, tls = tlsFromEnvironment() } = options;
    this.nodes = new Nodes(endpoints, tls !== undefined, this.settings.discoveryIntervalMs);
    this.bearer = token === undefined && tokenFile === undefined ? undefined : new Bearer(token, tokenFile);
    this.transport = new Transport(this.nodes.scheme === "https", tls ?? {}, this.settings.connectTimeoutMs);
  }

  /** The cluster ID that a node last reported. */
  get cluster(): string {
    return this.#cluster;
  }

  close(): void {
    this.#stop.stop(new Closed("the client is closed"));
    this.transport.close();
  }

  observeRevision(revision: number): void {
    this.revision = Math.max(this.revision, revision);
  }

  /** Records a revision loaded from a cache file, unless the file is known to come from a different cluster. */
  observeCachedRevision(revision: number, cluster: string): void {
    this.#cluster ||= cluster;
    if (!cluster || cluster === this.#cluster) this.observeRevision(revision);
  }

  /** Records the cluster ID and resets the revision if the ID has changed, e.g. after a restore. */
  #observeCluster(cluster: string | undefined): void {
    if (!cluster) return;
    if (this.#cluster && this.#cluster !== cluster) this.revision = 0;
    this.#cluster = cluster;
  }

  url(node: Node, path: string, params: Params = {}): string {
    const query = new URLSearchParams(params).toString();
    return `${this.nodes.scheme}://${node.address}${path}${query && "?"}${query}`;
  }

  headers(extra: Headers = {}): Headers {
    const token = this.bearer && { authorization: this.bearer.current() };
    return { "user-agent": `llm-config-client-node/${version}`, "accept-encoding": "gzip", ...extra, ...token };
  }

  /** Updates the leader, cluster ID and revision from response headers. */
  recordResponse(node: Node, headers: Headers): void {
    this.nodes.recordResponse(node, numberIn(headers, "x-config-node"), numberIn(headers, "x-config-leader"));
    this.#observeCluster(headers["x-config-cluster"]);
    this.observeRevision(numberIn(headers, "x-config-revision") ?? 0);
  }

  /** Returns the delay before retrying after an authentication failure, or undefined if the error is final. */
  authRetryDelay(error: Rejected, { authorization }: Headers): number | undefined {
    return error.status === 401 && authorization ? this.bearer?.rejected(authorization, error) : undefined;
  }

  /** Refreshes the member list if a refresh is due. Errors are ignored. */
  async discover(forLeader: boolean, deadline: number, scope: Scope): Promise<void> {
    const node = this.nodes.startDiscovery(forLeader);
    if (node) await this.#fetchMembers(node, Math.min(DISCOVERY_TIMEOUT_MS, (deadline - now()) / 4), scope);
  }

  /** Refreshes the member list at `due`, unless another call or watch has done so by then. Rejects on `close`. */
  async discoverAt(due: number): Promise<void> {
    const scope = this.scope.inBackground();
    while (now() < due) await scope.sleep(due - now());
    await this.discover(false, Infinity, scope);
  }

  async #fetchMembers(node: Node, timeoutMs: number, scope: Scope): Promise<void> {
    if (this.bearer?.recentRejection()) return;
    const silenceMs = Math.min(this.settings.attemptTimeoutMs, timeoutMs);
    const url = this.url(node, "/api/v1/cluster");
    const sentAt = now();
    try {
      const send = { method: "GET", url, headers: this.headers(), silenceMs, deadline: now() + silenceMs };
      const response = await this.transport.send(send, scope);
      const failure = classify(response);
      if (failure?.kind === "final") this.nodes.discoveryDenied();
      if (failure) return;
      const { members, leaderId, clusterId } = decode(clusterView, response.body);
      this.#observeCluster(clusterId);
      this.recordResponse(node, response.headers);
      this.nodes.discovered(members, leaderId, sentAt);
    } catch (error) {
      scope.check();
      if (!(error instanceof Fault || error instanceof Malformed)) throw error;
      this.nodes.markUnresponsive(node);
    }
  }
}

export function numberIn(headers: Headers, name: string): number | undefined {
  const text = headers[name] ?? "";
  return /^\d+$/.test(text) ? Number(text) : undefined;
}
