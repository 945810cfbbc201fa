// Delivers watch events exactly once and in revision order, across reconnects.
//
// The stream tracks the last complete revision and resumes after it. If a connection drops in the
// middle of a revision, the server resends that revision, and events that were already delivered
// are deduplicated by entry version.

import type { Core, Params } from "./core.js";
import { bookmark, decode, entry, Malformed } from "./decode.js";
import { NotSent, RevisionCompacted } from "./errors.js";
import { classify, classifyProblem } from "./failure.js";
import { Exchange, failureMessage, Fault, Headers, HttpResponse } from "./http.js";
import type { Bookmark, WatchEvent } from "./models.js";
import type { Node } from "./nodes.js";
import { backoff, now, Scope } from "./scope.js";
import { Parser, ServerSentEvent } from "./sse.js";

/** Disable caching and compression, which could delay events. */
const HEADERS = { accept: "text/event-stream", "accept-encoding": "identity", "cache-control": "no-store" };
/** Maximum backoff while the cluster is unreachable. */
export const PAUSE_MAX_MS = 15_000;
/** An attempt that fails this close to the deadline is assumed to have been cut short by it. */
const CUTOFF_MS = 100;
/** A large event can take up to this multiple of `watchSilenceMs`, as long as data keeps arriving. */
const SLOW_EVENT_FACTOR = 4;

export interface StreamRequest {
  readonly params: Params;
  readonly headers?: Headers | undefined;
  readonly fromRevision?: number | undefined;
  /** An erase has no event. Nodes announce it by requesting a report, which a reconnect can miss. */
  readonly onPossibleErase?: () => void;
  /**
   * When to give up on reconnecting after the first successful connection: never, after the
   * client's timeout, or as soon as every node has failed once (used when the outage has already
   * been reported).
   */
  readonly giveUp: "never" | "after-timeout" | "fail-fast";
}

export interface Received {
  readonly event: WatchEvent | Bookmark;
  /** Whether this is the last event of its revision. */
  readonly isLast: boolean;
  /** Whether the server is requesting a client report. */
  readonly wantsReport: boolean;
}

export type Events = AsyncGenerator<Received, never>;

/** Tracks which events have been delivered. */
class Progress {
  /** All events up to this revision were delivered or not requested. -1 before the first event. */
  #complete: number;
  #partial = 0;
  readonly #delivered = new Set<string>();

  constructor(fromRevision = 0) {
    this.#complete = fromRevision - 1;
  }

  /** Records an event and returns true if it is new. A lagging node may resend a revision or an old bookmark. */
  accept({ revision, entry }: WatchEvent | Bookmark): boolean {
    if (revision < Math.max(this.#complete, this.#partial)) return false;
    if (!entry) {
      this.#complete = revision;
      this.#delivered.clear();
      return true;
    }
    if (revision === this.#complete) return false;
    if (revision > this.#partial) {
      if (this.#partial > 0) this.#complete = Math.max(this.#complete, this.#partial);
      this.#partial = revision;
      this.#delivered.clear();
    }
    const version = JSON.stringify([entry.namespace, entry.key, entry.env, entry.version]);
    if (this.#delivered.has(version)) return false;
    this.#delivered.add(version);
    return true;
  }

  /** Returns a marker that changes whenever the stream advances to a new revision. */
  mark(): string {
    return `${this.#complete} ${this.#partial}`;
  }

  /** Returns the query parameters for resuming. Without a start revision, the stream begins at the next change. */
  params(): Params {
    const next = this.#complete >= 0 ? this.#complete + 1 : this.#partial;
    return next ? { from_revision: String(next) } : {};
  }
}

/** The stream failed, but can be reopened after a delay. */
class Broken extends Error {
  constructor(reason: string, readonly pauseMs = 0) {
    super(reason);
  }
}

/** Yields events until an error occurs. The first connection must succeed within the client's timeout. */
export async function* events(core: Core, request: StreamRequest, scope: Scope): Events {
  const { timeoutMs, attemptTimeoutMs, watchSilenceMs } = core.settings;
  const progress = new Progress(request.fromRevision);
  let deadline = now() + timeoutMs;
  let node: Node | undefined;
  let clusterId = "";
  let reason = "";
  const failed = new Set<Node>();
  for (let failures = 0; ; ) {
    scope.check();
    await core.discover(false, now() + timeoutMs, scope);
    const authError = core.bearer?.recentRejection();
    if (authError) throw authError;
    node = core.nodes.pick(false, node);
    const headers = core.headers({ ...HEADERS, ...request.headers });
    const url = core.url(node, "/api/v1/watch", { ...request.params, ...progress.params() });
    const send = { method: "GET", url, headers, silenceMs: attemptTimeoutMs };
    const before = progress.mark();
    let exchange: Exchange | undefined;
    let openedAt: number | undefined;
    let broken: Broken;
    try {
      exchange = await core.transport.open({ ...send, deadline: Math.min(deadline, now() + attemptTimeoutMs) }, scope);
      if (exchange.status !== 200 || !exchange.headers["content-type"]?.startsWith("text/event-stream")) {
        throw responseError(core, node, await exchange.readAll(), headers);
      }
      core.recordResponse(node, exchange.headers);
      core.bearer?.accepted(headers.authorization);
      // The watch missed any signal that was sent while it was disconnected.
      if (failed.size > 0) core.nodes.attemptFailed();
      failed.delete(node);
      core.nodes.failedOver(failed);
      failed.clear();
      openedAt = now();
      clusterId = checkCluster(exchange, clusterId);
      deadline = Infinity;
      request.onPossibleErase?.();
      return yield* receive(core, node, exchange, request, progress, headers);
    } catch (error) {
      scope.check();
      if (error instanceof Broken) broken = error;
      else if (error instanceof Fault || error instanceof Malformed) broken = new Broken(error.message);
      else throw error;
      if (!exchange || openedAt !== undefined) core.nodes.markUnresponsive(node);
      failed.add(node);
      core.nodes.attemptFailed();
    } finally {
      exchange?.close();
    }
    if (deadline === Infinity && request.giveUp !== "never") deadline = now() + timeoutMs;
    // A healthy stream makes no progress on an idle cluster, so a long-lived connection also resets
    // the backoff.
    const hasLasted = openedAt !== undefined && now() - openedAt >= watchSilenceMs;
    if (hasLasted || progress.mark() !== before) failures = 0;
    // Keep the backoff short while there is a deadline, to leave time for more attempts.
    const pause = broken.pauseMs + backoff(failures++, deadline === Infinity ? PAUSE_MAX_MS : undefined);
    const allFailed = request.giveUp === "fail-fast" && failures >= core.nodes.all.length;
    // An attempt that the deadline cut short would hide the real cause.
    if (!reason || now() < deadline - CUTOFF_MS) reason = failureMessage(node.address, broken.message);
    if (allFailed || now() + pause >= deadline) throw new NotSent(reason, "", false);
    await scope.sleep(pause);
  }
}

/** Returns the cluster ID. Throws if it has changed, since revisions aren't comparable between clusters. */
function checkCluster(opened: Exchange, clusterId: string): string {
  // A new node has no cluster ID until it has applied the start of the log.
  const cluster = opened.headers["x-config-cluster"];
  if (clusterId && cluster && clusterId !== cluster) {
    const detail = "the cluster was restored from a backup; reload the state and start a new watch";
    throw new RevisionCompacted("REVISION_COMPACTED", detail, { status: 410 });
  }
  return cluster || clusterId;
}

/** Converts a non-streaming response into an error. */
function responseError(core: Core, node: Node, response: HttpResponse, headers: Headers): Error {
  const failure = classify(response);
  if (failure?.kind !== "final" && failure?.kind !== "retryable") {
    core.nodes.markUnresponsive(node);
    return new Broken(failure?.reason ?? "response is not an event stream");
  }
  core.recordResponse(node, response.headers);
  if (failure.kind === "final") {
    const pause = core.authRetryDelay(failure.error, headers);
    return pause === undefined ? failure.error : new Broken(failure.reason, pause);
  }
  // Cap the delay if another node might be able to serve the watch.
  const noAlternative = core.nodes.all.length === 1 || failure.everywhere;
  return new Broken(failure.reason, noAlternative ? failure.afterMs : Math.min(failure.afterMs, 1000));
}

async function* receive(
  core: Core,
  node: Node,
  exchange: Exchange,
  request: StreamRequest,
  progress: Progress,
  sent: Headers,
): Events {
  const parser = new Parser();
  const timedOut = "timed out waiting for an event";
  const { watchSilenceMs } = core.settings;
  let scheduledAt: number | undefined;
  for (let aliveAt = now(); now() - aliveAt < SLOW_EVENT_FACTOR * watchSilenceMs; ) {
    const chunk = await exchange.next(watchSilenceMs, timedOut);
    if (!chunk) throw new Broken("stream closed unexpectedly");
    for (const received of parser.feed(chunk)) {
      if (received.event === "error") throw streamError(core, received, sent);
      const event = eventOf(received);
      let wantsReport = false;
      // Even a bookmark that is dropped for its old revision can carry a signal.
      if (event?.kind === "bookmark") {
        const signals = JSON.parse(received.data);
        if (signals.members_changed === true) core.nodes.membersChanged(node);
        wantsReport = signals.report === true;
        if (wantsReport) request.onPossibleErase?.();
        const due = core.nodes.nextDiscovery();
        if (due !== undefined && due !== scheduledAt) {
          scheduledAt = due;
          // Run in the background, so that discovery doesn't delay events.
          core.discoverAt(due).catch(() => {});
        }
      }
      if (event && progress.accept(event)) {
        core.observeRevision(event.revision);
        // Event IDs have a leading zero, except for the last event of a revision.
        yield { event, wantsReport, isLast: /^[1-9]\d*$/.test(received.id) };
      }
      aliveAt = now();
    }
  }
  throw new Broken(timedOut);
}

/** Decodes an event. Returns undefined for unknown event types. */
function eventOf({ event: kind, data }: ServerSentEvent): WatchEvent | Bookmark | undefined {
  if (kind === "bookmark") return { kind, revision: decode(bookmark, data).revision, entry: null };
  if (kind !== "set" && kind !== "delete") return undefined;
  const changed = decode(entry, data);
  return { kind, revision: changed.revision, entry: changed };
}

/** Converts an error event into a final error, or into `Broken` if the watch can resume on another node. */
function streamError(core: Core, { data }: ServerSentEvent, sent: Headers): Error {
  const failure = classifyProblem(data);
  // If the token expired during the watch, a new token may be available.
  if (failure?.kind === "final" && core.authRetryDelay(failure.error, sent) === undefined) return failure.error;
  return new Broken(failure?.reason ?? "server closed the stream");
}
