// Node selection. Tracks the current leader and temporarily avoids failed nodes. Configured
// endpoints are never removed, but discovered nodes are dropped when they leave the member list.
//
// The list is refreshed periodically, and early after a failed attempt or a watch's membership
// signal. A pending refresh is only a due time that any call or watch can claim.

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
/**
 * Minimum time between the previous discovery and an early one. A stopping node serves the member
 * list for only one second after its signal.
 */
const SIGNAL_DISCOVERY_GAP_MS = 200;
const FAILOVER_DISCOVERY_GAP_MS = 1000;
/** The longest valid discovery interval, which also turns off early discovery. */
const DISCOVERY_OFF_INTERVAL_MS = 86_400_000;

interface Member {
  readonly id: number;
  readonly http: string;
  readonly role?: string;
  readonly reachable?: boolean;
}

export class Node {
  failures = 0;
  suspectUntil = 0;
  /** Whether this address has ever been in the member list. A proxy's address never is. */
  isAdvertised = false;
  /** Whether the node appears to have been replaced, which makes it a last resort. */
  isGone = false;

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
  #discoverEarlyAt = Infinity;
  #discoveryStartedAt = -Infinity;
  #listRequestedAt = -Infinity;
  #isDenied = false;
  #signaledBy: Node | undefined;
  #lastResponder: Node | undefined;
  /** Whether an advertised address has ever responded. Behind a proxy, none does. */
  #reachesMembers = false;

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
      const cause = tls ? "the tls option, LLM_CONFIG_TLS_CA or LLM_CONFIG_TLS_CERT" : "another endpoint";
      const problem = `http://${plain.address} cannot be used with TLS, which ${cause} enables`;
      throw new InvalidOption(`endpoints: ${problem}; use https:// for all endpoints`);
    }
    this.all = [...new Set(parsed.map(({ address }) => address))].map((address) => new Node(address));
    // Start at a random node to spread the load from clients that share an endpoint list.
    this.#cursor = Math.floor(Math.random() * this.all.length);
  }

  /**
   * Picks the leader if it is preferred and healthy. Otherwise, picks healthy nodes round-robin,
   * preferring configured endpoints. If no node is healthy, picks the node whose backoff expires
   * first. `avoid` is the node that just failed and is only used as a last resort. Replaced nodes
   * are only used if no other node is healthy.
   */
  pick(preferLeader: boolean, avoid?: Node): Node {
    const isHealthy = (node: Node) => node.suspectUntil <= now() && node !== avoid;
    if (preferLeader && this.#leaderId !== undefined) {
      const leader = this.all.find((node) => node.id === this.#leaderId && isHealthy(node));
      if (leader) return leader;
    }
    const present = prefer(this.all.filter(isHealthy), (node) => !node.isGone);
    const candidates = prefer(present, (node) => !node.learned);
    return (
      candidates[++this.#cursor % candidates.length] ??
      this.all.reduce((best, node) => (node.suspectUntil < best.suspectUntil ? node : best))
    );
  }

  /** Picks the node for a client report: the previous one, unless it failed or is gone. */
  pickForReport(previous: Node, { hasFailed }: { hasFailed: boolean }): Node {
    const present = prefer(this.all, (node) => !node.isGone);
    if (!present.includes(previous)) {
      const candidates = prefer(present, (node) => !node.learned);
      return candidates[Math.floor(Math.random() * candidates.length)]!;
    }
    return hasFailed ? present[(present.indexOf(previous) + 1) % present.length]! : previous;
  }

  recordResponse(node: Node, id: number | undefined, leaderId: number | undefined): void {
    node.failures = node.suspectUntil = 0;
    node.isGone = false;
    this.#lastResponder = node;
    if (node.isAdvertised) this.#reachesMembers = true;
    if (id !== undefined) node.id = id;
    this.#leaderId = leaderId ?? this.#leaderId;
  }

  /** Marks a node as unresponsive, so that it is temporarily avoided and no longer treated as the leader. */
  markUnresponsive(node: Node): void {
    node.suspectUntil = now() + Math.min(SUSPECT_FIRST_MS * 2 ** node.failures++, SUSPECT_MAX_MS);
    if (node === this.#signaledBy) this.#signaledBy = undefined;
    if (node === this.#lastResponder) this.#lastResponder = undefined;
    if (node.id === this.#leaderId) this.#leaderId = undefined;
  }

  /** Extends the backoff for failed nodes after a successful failover. */
  failedOver(failed: Iterable<Node>): void {
    for (const node of failed) node.suspectUntil = Math.max(node.suspectUntil, now() + FAILOVER_PAUSE_MS);
  }

  /** Requests an early discovery from `node`, since other nodes may not have the change yet. */
  membersChanged(node: Node): void {
    this.#signaledBy = node;
    this.#requestDiscovery(SIGNAL_DISCOVERY_GAP_MS);
  }

  /** Requests an early discovery, because the node that failed may have been replaced. */
  attemptFailed(): void {
    this.#requestDiscovery(FAILOVER_DISCOVERY_GAP_MS);
  }

  #requestDiscovery(gapMs: number): void {
    if (this.discoveryIntervalMs >= DISCOVERY_OFF_INTERVAL_MS) return;
    if (this.#isDenied && now() < this.#discoverAt) return;
    this.#discoverEarlyAt = Math.min(this.#discoverEarlyAt, this.#discoveryStartedAt + gapMs);
  }

  /** Returns when an open watch should run discovery, or undefined if no discovery is pending. */
  nextDiscovery(): number | undefined {
    if (now() >= this.#discoverAt && !this.#isDenied) return now();
    return this.#discoverEarlyAt === Infinity ? undefined : Math.max(now(), this.#discoverEarlyAt);
  }

  /** Returns the node to ask if discovery is due. Only one concurrent caller gets a node. */
  startDiscovery(forLeader: boolean): Node | undefined {
    const id = this.#leaderId;
    // If the leader's address is unknown, refresh early, but only once per leader.
    const isLeaderMissing =
      id !== undefined && id !== this.#searchedLeaderId && this.all.every((node) => node.id !== id);
    const source = this.#signaledBy ?? this.#lastResponder;
    // Behind a proxy, wait until it responds again. Any other address would time out.
    const hasSource = source !== undefined || this.#reachesMembers;
    const isRequested = hasSource && now() >= this.#discoverEarlyAt;
    if (now() < this.#discoverAt && !(forLeader && isLeaderMissing) && !isRequested) return undefined;
    this.#searchedLeaderId = id;
    this.#discoveryStartedAt = now();
    this.#discoverAt = now() + DISCOVERY_PAUSE_MS;
    // Reset these before the request, so that a signal during the request stays pending.
    this.#discoverEarlyAt = Infinity;
    this.#signaledBy = undefined;
    return source ?? this.pick(false);
  }

  /**
   * Updates the node list. The member list is untrusted input, so invalid addresses are skipped.
   *
   * Unreachable learners are kept if there is room, because a node that has just joined looks the
   * same. `sentAt` orders the responses of overlapping requests.
   */
  discovered(members: readonly Member[], leaderId: number | null, sentAt = 0): void {
    if (sentAt < this.#listRequestedAt) return;
    this.#listRequestedAt = sentAt;
    this.#isDenied = false;
    // If a later discovery has started, keep its retry time in case it fails.
    if (sentAt >= this.#discoveryStartedAt) this.#discoverAt = now() + this.discoveryIntervalMs;
    this.#leaderId = leaderId ?? this.#leaderId;
    const live = members.filter((member) => !isDead(member));
    const usable = new Map<string, number>();
    for (const { id, http } of [...live, ...members.filter(isDead)]) {
      const url = parse(http);
      if (url && (url.scheme ?? this.scheme) === this.scheme && !usable.has(url.address)) usable.set(url.address, id);
    }
    if (usable.size === 0) return;
    this.#learn(usable);
    const liveIds = new Set<number | undefined>(live.map(({ id }) => id));
    for (const node of this.all) {
      if (usable.has(node.address)) node.isAdvertised = true;
      if (node.isAdvertised) {
        node.isGone = !liveIds.has(usable.get(node.address));
      } else if (this.#reachesMembers) {
        // This is a DNS alias or a proxy. A proxy outlives its nodes, so the ID alone is not enough
        // evidence.
        node.isGone = node.failures > 0 && !liveIds.has(node.id);
      }
    }
  }

  /** Replaces the learned nodes with the first members that fit, and keeps their backoff. */
  #learn(members: ReadonlyMap<string, number>): void {
    const configured = this.all.filter((node) => !node.learned);
    const learned: Node[] = [];
    for (const [address, id] of members) {
      const existing = this.all.find((node) => node.address === address);
      // Skip a member that is already configured under a different address.
      if (!existing && configured.some((endpoint) => endpoint.id === id)) continue;
      const node = existing ?? new Node(address, true);
      // An ID reported by the node itself takes precedence over the member list.
      if (node.id === undefined || node.learned) node.id = id;
      if (node.learned) learned.push(node);
    }
    this.all = [...configured, ...learned.slice(0, LEARNED_MAX)];
  }

  /** Delays discovery after a permission error. Unless an endpoint is the leader, followers forward the writes. */
  discoveryDenied(): void {
    this.#discoverAt = now() + DISCOVERY_DENIED_PAUSE_MS;
    this.#discoverEarlyAt = Infinity;
    this.#isDenied = true;
  }
}

/** Excludes voters, because the responding node may be the one that is partitioned. */
function isDead({ role, reachable }: Member): boolean {
  return role === "learner" && reachable === false;
}

/** Returns the nodes that match, or all nodes if none does. */
function prefer(nodes: Node[], matches: (node: Node) => boolean): Node[] {
  const preferred = nodes.filter(matches);
  return preferred.length > 0 ? preferred : nodes;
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
