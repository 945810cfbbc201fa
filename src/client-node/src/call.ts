// The retry loop for a single API call. Writes are safe to retry because every attempt uses the
// same idempotency key. However, once a response has been lost, a later failure no longer proves
// that the write wasn't applied.

import { Core, numberIn, Params } from "./core.js";
import { Malformed } from "./decode.js";
import { messageOf, NotSent, OutcomeUnknown, SecretsUnavailable } from "./errors.js";
import { classify, Failure, final } from "./failure.js";
import { CONNECTION_REFUSED, failureMessage, Fault, Headers, HttpResponse } from "./http.js";
import type { Node } from "./nodes.js";
import { backoff, now, Scope } from "./scope.js";

/** The minimum time for an attempt. A shorter one would time out and mask the previous error. */
const ATTEMPT_MIN_MS = 100;
/** Long enough to receive a rejection, even from a node in another region. */
const WRITE_ATTEMPT_MIN_MS = 1000;
/** Nodes keep idempotency keys for ten minutes. A later retry could apply the write twice. */
const IDEMPOTENCY_WINDOW_MS = 540_000;

export interface Request<T> {
  readonly method: "GET" | "PUT" | "POST" | "DELETE";
  readonly path: string;
  readonly params: Params;
  /** For writes, the headers include `idempotency-key`. */
  readonly headers: Headers;
  readonly body?: string;
  readonly timeoutMs: number;
  /** Whether to give up once the port of every node has been found closed. */
  readonly failFast?: boolean | undefined;
  readonly scope: Scope;
  readonly decode: (response: HttpResponse) => T;
}

/** Sends a request with retries and decodes the response. The error class indicates whether a write was applied. */
export async function call<T>(core: Core, request: Request<T>): Promise<T> {
  const { scope } = request;
  const key = request.headers["idempotency-key"];
  const toLeader = key !== undefined && core.settings.followLeader;
  const rejectedBy = new Set<Node>();
  const closedPorts = new Set<Node>();
  let deadline = now() + request.timeoutMs;
  let lost = false;
  let linearizable = false;
  let last: Node | undefined;
  let lastFailure = { reason: "", code: "" };
  try {
    for (let failures = 0; ; failures++) {
      scope.check();
      await core.discover(toLeader, deadline, scope);
      const sentAt = now();
      if (failures > 0 && sentAt > deadline - ATTEMPT_MIN_MS) break;
      const previous = last;
      const node: Node = (last = core.nodes.pick(toLeader, last));
      const authError = core.bearer?.recentRejection();
      const headers = authError ? {} : core.headers(request.headers);
      const outcome: Outcome<T> = authError
        ? final(authError)
        : await attempt(core, request, node, headers, deadline, linearizable);
      if (outcome.kind === "success") {
        // The node that failed may have returned an outdated member list.
        if (previous && previous !== node) core.nodes.attemptFailed();
        return outcome.value;
      }
      if (outcome.kind === "lost" && key !== undefined && !lost) {
        lost = true;
        deadline = Math.min(deadline, sentAt + IDEMPOTENCY_WINDOW_MS);
      }
      scope.check();
      const isRateLimited = outcome.kind === "retryable" && outcome.everywhere;
      if (outcome.kind !== "final" && !isRateLimited) core.nodes.attemptFailed();
      // A cluster restored from a backup may never reach the revision this client last saw, so only
      // a linearizable read can succeed. But if there is no leader, a follower may still have that
      // revision. Alternate between the two kinds of read.
      linearizable = !linearizable && outcome.kind !== "unreachable";
      // Keep the most informative error. A rejection beats an unreachable node, and anything beats
      // a connection cut short by the deadline. Once a response is lost, keep that reason.
      const isCutOff = failures > 0 && now() > deadline - ATTEMPT_MIN_MS;
      if (outcome.kind === "lost" || !(lost || ((lastFailure.code || isCutOff) && outcome.kind === "unreachable"))) {
        lastFailure = { reason: outcome.reason, code: codeOf(outcome) };
      }
      if (outcome.kind === "unreachable" && outcome.isPortClosed) closedPorts.add(node);
      if (request.failFast && core.nodes.all.every((each) => closedPorts.has(each))) break;
      const pause = minRetryDelay(core, outcome, node, headers, rejectedBy) + backoff(failures);
      // Don't retry too close to the deadline: a timeout would turn a definite rejection into an
      // unknown outcome.
      const isRejectedWrite = key !== undefined && !lost && outcome.kind === "retryable";
      const neededMs = isRejectedWrite ? Math.min(2 * (now() - sentAt), WRITE_ATTEMPT_MIN_MS) : 0;
      if (now() + pause >= deadline - Math.max(neededMs, ATTEMPT_MIN_MS)) break;
      await scope.sleep(pause);
    }
    throw new NotSent(lastFailure.reason, lastFailure.code, key !== undefined);
  } catch (error) {
    // Regardless of why the call failed, an earlier attempt may still be applied.
    if (lost) throw new OutcomeUnknown(error instanceof NotSent ? error.reason : messageOf(error), key!);
    throw error;
  }
}

function codeOf(failure: Failure): string {
  return failure.kind === "final" ? failure.error.code : failure.kind === "retryable" ? failure.code : "";
}

/** Returns the minimum delay before the next attempt, or throws if the error isn't retryable. */
function minRetryDelay(core: Core, failure: Failure, node: Node, headers: Headers, rejectedBy: Set<Node>): number {
  if (failure.kind === "final") {
    let pause = core.authRetryDelay(failure.error, headers);
    if (failure.error instanceof SecretsUnavailable) {
      // The master key may be missing on this node only. Give up when the same node fails twice.
      pause = rejectedBy.has(node) ? undefined : 0;
      rejectedBy.add(node);
      core.nodes.markUnresponsive(node);
    }
    if (pause === undefined) throw failure.error;
    return pause;
  }
  if (failure.kind !== "retryable") return 0;
  rejectedBy.add(node);
  // A single node may be partitioned or overloaded, so only back off once every node has rejected
  // the request.
  if (!failure.everywhere && core.nodes.all.some((other) => !rejectedBy.has(other))) return 0;
  rejectedBy.clear();
  return failure.afterMs;
}

type Outcome<T> = Failure | { kind: "success"; value: T };

async function attempt<T>(
  core: Core,
  request: Request<T>,
  node: Node,
  headers: Headers,
  deadline: number,
  linearizable: boolean,
): Promise<Outcome<T>> {
  const { method, body, scope } = request;
  const before = { revision: core.revision, writes: core.writesWithoutRevision };
  const params = method === "GET" ? sessionParams(core, request.params, linearizable) : request.params;
  const url = core.url(node, request.path, params);
  try {
    const silenceMs = core.settings.attemptTimeoutMs;
    const sentAt = now();
    const timeoutMs = Math.ceil(Math.max(Math.min(silenceMs, deadline - sentAt), 1));
    const withTimeout = { ...headers, "x-config-timeout-ms": String(timeoutMs) };
    const response = await core.transport.send({ method, url, headers: withTimeout, body, silenceMs, deadline }, scope);
    const failure = response.status === 304 && headers["if-none-match"] ? undefined : classify(response);
    if (failure) {
      const isNotServer =
        failure.kind === "unreachable" || (failure.kind === "lost" && !response.headers["x-config-node"]);
      // A node that has lost quorum would stall later calls too.
      const hasStalled = failure.kind !== "final" && now() - sentAt > timeoutMs / 2;
      // A node can stay unready for days, for example with a full disk.
      const isUnready = failure.kind === "retryable" && failure.code === "NOT_READY";
      if (isNotServer || hasStalled || isUnready) core.nodes.markUnresponsive(node);
      else core.recordResponse(node, response.headers);
      return failure;
    }
    const value = request.decode(response);
    core.recordResponse(node, response.headers);
    core.observeRevision(Object(value).revision ?? 0);
    core.bearer?.accepted(headers.authorization);
    if (params.consistency === "linearizable") recordLinearizableRead(core, response, before);
    if (omitsRevision(request, response)) core.writesWithoutRevision++;
    return { kind: "success", value };
  } catch (error) {
    if (!(error instanceof Fault || error instanceof Malformed)) throw error;
    if (!scope.stopped) core.nodes.markUnresponsive(node);
    const reason = failureMessage(node.address, error.message);
    if (error.message === CONNECTION_REFUSED) return { kind: "unreachable", reason, isPortClosed: true };
    if (error instanceof Fault) return { kind: error.sent ? "lost" : "unreachable", reason };
    return { kind: "lost", reason: `${reason}; check that this is the HTTP port of a compatible server` };
  }
}

/** Adds the query parameters that keep reads monotonic. `linearizable` forces a read confirmed by the leader. */
function sessionParams(core: Core, params: Params, linearizable: boolean): Params {
  if (!core.settings.session || params.consistency === "linearizable") return params;
  if (core.writesWithoutRevision > core.coveredWrites || (linearizable && core.revision > 0)) {
    return { ...params, consistency: "linearizable" };
  }
  return core.revision > Number(params.min_revision ?? 0) ? { ...params, min_revision: `${core.revision}` } : params;
}

/** Updates the session after a linearizable read. `before` is the session state when the read was sent. */
function recordLinearizableRead(
  core: Core,
  response: HttpResponse,
  before: { revision: number; writes: number },
): void {
  core.coveredWrites = Math.max(core.coveredWrites, before.writes);
  const revision = numberIn(response.headers, "x-config-revision") ?? Infinity;
  // The cluster was restored from a backup and may never reach the previous revision again.
  if (revision < before.revision && core.revision <= before.revision) core.revision = revision;
}

/** Returns true for schema writes and for deletes forwarded by a follower, which don't return a revision. */
function omitsRevision({ method, path }: Request<unknown>, { headers }: HttpResponse): boolean {
  const wasForwarded = !headers["x-config-node"] || headers["x-config-node"] !== headers["x-config-leader"];
  return (method !== "GET" && path.startsWith("/api/v1/schemas/")) || (method === "DELETE" && wasForwarded);
}
