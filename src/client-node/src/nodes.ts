// Node selection. Tracks the current leader and temporarily avoids failed nodes. Configured
// endpoints are never removed, but discovered nodes are dropped when they leave the member list.

import { InvalidOption } from "./errors.js";
import { now } from "./scope.js";

/** Maximum number of addresses to add from the member list. */
const LEARNED_MAX = 16;
const ADDRESS_BYTES_MAX = 512;
const SUSPECT_FIRST_MS = 500;
const SUSPECT_MAX_MS = 30_000;
/** Long enough to cover the reads that follow a watch failover. */
const FAILOVER_PAUSE_MS = 5000;
/** Retry delays for failed discovery. The longer delay applies when permission is denied. */
const DISCOVERY_PAUSE_MS = 2000;
const DISCOVERY_DENIED_PAUSE_MS = 300_000;

export class Node {
  failures = 0;
  suspectUntil = 0;

  /** `id` is undefined until it is learned from a response or the member list. */
  constructor(readonly address: string, readonly learned = false, public id?: number) {}
}

export class Nodes {
  readonly scheme: "http" | "https";
  /** All known nodes, with configured endpoints first. */
  all: Node[];
  #cursor: number;
  #leaderId: number | undefined;
  #searchedLeaderId: number | undefined;
  #discoverAt = 0;

  constructor(endpoints: string | readonly string[], tls: boolean, private readonly discoveryIntervalMs: number) {
    const listed = typeof endpoints === "string" ? endpoints.split(",").filter((part) => part.trim()) : endpoints;
    if (!Array.isArray(listed) || listed.length === 0) {
      throw new InvalidOption("endpoints: at least one is required, e.g. http://127.0.0.1:8080");
    }
    const parsed = listed.map((endpoint, index) => {
      const url = parse(endpoint);
      if (url) return url;
      // Don't include the endpoint in the message, because it may contain a password.
      const expected = "HOST:PORT or http[s]://HOST[:PORT], e.g. 127.0.0.1:8080";
      throw new InvalidOption(`endpoints: endpoint ${index + 1} is invalid; expected ${expected}`);
    });
    this.scheme = tls || parsed.some(({ scheme }) => scheme === "https") ? "https" : "http";
    const plain = parsed.find(({ scheme }) => scheme && scheme !== this.scheme);
    if (plain) {
      const hint = "use https:// for all endpoints";
      throw new InvalidOption(`endpoints: http://${plain.address} cannot be used with TLS; ${hint}`);
    }
    this.all = [...new Set(parsed.map(({ address }) => address))].map((address) => new Node(address));
    // Start at a random node to spread the load from clients that share an endpoint list.
    this.#cursor = Math.floor(Math.random() * this.all.length);
  }

  /**
   * Picks the leader if it is preferred and healthy. Otherwise, picks healthy nodes round-robin,
   * preferring configured endpoints. If no node is healthy, picks the node whose backoff expires
   * first. `avoid` is the node that just failed and is only used as a last resort.
   */
  pick(preferLeader: boolean, avoid?: Node): Node {
    const isHealthy = (node: Node) => node.suspectUntil <= now() && node !== avoid;
    if (preferLeader && this.#leaderId !== undefined) {
      const leader = this.all.find((node) => node.id === this.#leaderId && isHealthy(node));
      if (leader) return leader;
    }
    const healthy = this.all.filter(isHealthy);
    const configured = healthy.filter((node) => !node.learned);
    const candidates = configured.length > 0 ? configured : healthy;
    return (
      candidates[++this.#cursor % candidates.length] ??
      this.all.reduce((best, node) => (node.suspectUntil < best.suspectUntil ? node : best))
    );
  }

  recordResponse(node: Node, id: number | undefined, leaderId: number | undefined): void {
    node.failures = node.suspectUntil = 0;
    if (id !== undefined) node.id = id;
    this.#leaderId = leaderId ?? this.#leaderId;
  }

  /** Marks a node as unresponsive, so that it is temporarily avoided and no longer treated as the leader. */
  markUnresponsive(node: Node): void {
    node.suspectUntil = now() + Math.min(SUSPECT_FIRST_MS * 2 ** node.failures++, SUSPECT_MAX_MS);
    if (node.id === this.#leaderId) this.#leaderId = undefined;
  }

  /** Extends the backoff for failed nodes after a successful failover. */
  failedOver(failed: Iterable<Node>): void {
    for (const node of failed) node.suspectUntil = Math.max(node.suspectUntil, now() + FAILOVER_PAUSE_MS);
  }

  /** Returns true if the member list should be refreshed. Only one concurrent caller gets true. */
  discoveryDue(forLeader: boolean): boolean {
    const id = this.#leaderId;
    // If the leader's address is unknown, refresh early, but only once per leader.
    const isLeaderMissing =
      id !== undefined && id !== this.#searchedLeaderId && this.all.every((node) => node.id !== id);
    if (now() < this.#discoverAt && !(forLeader && isLeaderMissing)) return false;
    this.#searchedLeaderId = id;
    this.#discoverAt = now() + DISCOVERY_PAUSE_MS;
    return true;
  }

  /** Updates the node list. The member list is untrusted input, so invalid addresses are skipped. */
  discovered(members: readonly { id: number; http: string }[], leaderId: number | null): void {
    this.#discoverAt = now() + this.discoveryIntervalMs;
    this.#leaderId = leaderId ?? this.#leaderId;
    const usable = new Map<string, number>();
    for (const { id, http } of members) {
      const url = parse(http);
      if (url && (url.scheme ?? this.scheme) === this.scheme) usable.set(url.address, id);
    }
    if (usable.size === 0) return;
    this.all = this.all.filter((node) => !node.learned || usable.has(node.address));
    for (const [address, id] of usable) this.#learn(id, address);
  }

  #learn(id: number, address: string): void {
    const existing = this.all.find((node) => node.address === address);
    if (existing) {
      // An ID reported by the node itself takes precedence over the member list.
      if (existing.id === undefined || existing.learned) existing.id = id;
      return;
    }
    const isEndpoint = this.all.some((node) => node.id === id && !node.learned);
    if (!isEndpoint && this.all.filter((node) => node.learned).length < LEARNED_MAX) {
      this.all.push(new Node(address, true, id));
    }
  }

  /** Delays discovery after a permission error. Unless an endpoint is the leader, followers forward the writes. */
  discoveryDenied(): void {
    this.#discoverAt = now() + DISCOVERY_DENIED_PAUSE_MS;
  }
}

function parse(endpoint: unknown): { scheme: string | undefined; address: string } | undefined {
  if (typeof endpoint !== "string" || endpoint.length > ADDRESS_BYTES_MAX) return undefined;
  const match = /^(?:(https?):\/\/)?([\w.-]+|\[[\w:.]+\])(?::(\d+))?\/?$/.exec(endpoint.trim());
  const [, scheme, host, explicitPort] = match ?? [];
  const port = explicitPort ?? (scheme && (scheme === "https" ? 443 : 80));
  if (!Number(port)) return undefined;
  try {
    return { scheme, address: `${new URL(`http://${host}:${port}`).hostname}:${Number(port)}` };
  } catch {
    return undefined;
  }
}
