// Holds a live config's current state and errors. Updates replace the state atomically. If an
// update fails to parse, the previous state is kept and the error is reported.

import { LlmConfigError, NotSent } from "./errors.js";
import type { Values } from "./json.js";
import type { LiveOptions } from "./live.js";
import { describe, parsed } from "./parse.js";
import { now } from "./scope.js";
import { Parse, RejectedUpdate, Snapshot, Snapshots } from "./snapshot.js";
import { isSame, State } from "./state.js";
import { ListenerTracker, Position, serializeCalls } from "./uptake.js";

/** The placeholder the server returns for masked secrets. */
const MASK = "********";
/** Error sources, in priority order for `lastError`. */
const PARTS = ["state", "rollout", "link", "cache"] as const;
/** Log to stderr, because the application may use stdout for its own protocol. */
const STANDARD_ERROR = { warn: toStandardError, info: toStandardError };

function toStandardError(message: string): void {
  console.warn(`llm-config: ${message}`);
}

type Part = typeof PARTS[number];

export class View<T> {
  readonly listeners = new Set<(snapshot: Snapshot<T>) => unknown>();
  readonly tracker = new ListenerTracker((error) => this.#logFault(error));
  /** Callbacks to run when a revision is confirmed or the live config is closed. */
  readonly waiters = new Set<() => void>();
  readonly errors = new Map<Part, LlmConfigError>();
  readonly reveal: boolean;
  current: Snapshots<T> | undefined;
  /** The last valid snapshot. At startup, this comes from the cache file. */
  lastGood: Snapshot<T> | undefined;
  /** The last valid state received from the cluster. */
  content: State | undefined;
  revision = 0;
  confirmedAt = 0;
  closed = false;
  readonly #options: Pick<LiveOptions<T>, "onError" | "logger">;
  readonly #parse: Parse<T>;
  /** Masked keys that have already been logged. */
  #masked = new Set<string>();
  /** Set if the latest update was rejected entirely. */
  #rejection: RejectedUpdate | undefined;

  constructor(readonly namespace: string, readonly env: string, options: LiveOptions<T>) {
    const { parse, reveal = false, onChange, onError, logger } = options;
    this.reveal = reveal;
    this.#options = { onError, logger };
    this.#parse = (values) => (parse ? parsed(parse, values, reveal) : { value: values as T });
    if (onChange) this.listeners.add(serializeCalls(onChange));
  }

  get lastError(): LlmConfigError | undefined {
    return PARTS.map((part) => this.errors.get(part)).find((error) => error);
  }

  /** The reason the latest update or one of its rollouts was rejected, if any. */
  get rejection(): Omit<RejectedUpdate, "error"> | undefined {
    const { problem, lastFinished = this.revision } = this.tracker;
    return this.#rejection ?? this.current?.rejection ?? (problem ? { problem, revision: lastFinished } : undefined);
  }

  get position(): Position {
    return { cluster: this.current?.stable.cluster ?? "", revision: this.revision };
  }

  /** Applies a state that was current `ageMs` ago. If it is invalid, reports the error and returns false. */
  apply(state: State, ageMs = 0): boolean {
    if (state.items.size === 0 && this.#isLost(state)) {
      const message =
        `connected to a different cluster with no entries for ${this.namespace}; keeping the last known values. ` +
        "Restore a backup or import the entries. If the namespace should be empty, set an entry and delete it";
      const problem = "connected to a different cluster with no entries for this namespace";
      return this.#reject(new RejectedUpdate(new LlmConfigError(message), problem, state.revision));
    }
    if (state.items.size === 0 && !this.current) {
      this.#log("warn", `no entries found in environment ${this.env}; check the namespace name`);
    }
    const snapshots = this.read(state, "cluster");
    if (snapshots instanceof RejectedUpdate) return this.#reject(snapshots);
    this.#rejection = undefined;
    this.clear("state");
    const isNew = !this.content || !isSame(this.content, state);
    this.content = state;
    this.publish(snapshots, now() - ageMs, isNew);
    return true;
  }

  #reject(rejection: RejectedUpdate): false {
    this.#rejection = rejection;
    this.failed("state", rejection.error);
    return false;
  }

  /** Returns true if the namespace is empty because the cluster was replaced, e.g. after losing all disks. */
  #isLost(empty: State): boolean {
    const { lastGood } = this;
    if (!lastGood || Object.keys(lastGood.values).length === 0) return false;
    // Revisions never decrease within a cluster.
    return lastGood.cluster && empty.cluster ? lastGood.cluster !== empty.cluster : empty.revision < lastGood.revision;
  }

  read(state: State, source: Snapshot["source"]): Snapshots<T> | RejectedUpdate {
    try {
      return new Snapshots(state, source, this.#parse, this.lastGood?.values);
    } catch (error) {
      if (error instanceof RejectedUpdate) return error;
      throw error;
    }
  }

  publish(snapshots: Snapshots<T>, confirmedAt: number, isNew = true): void {
    const { stable, rejection } = snapshots;
    const before = this.position;
    this.current = snapshots;
    this.lastGood = stable;
    this.#confirm(stable.revision, confirmedAt);
    this.#warnAboutMasked(stable.values);
    if (rejection) this.failed("rollout", rejection.error);
    else this.clear("rollout");
    if (isNew) void this.tracker.notify([...this.listeners].map((listener) => () => listener(stable)), before);
  }

  /** Records that nothing changed up to `revision`. */
  confirmUnchanged(revision: number): void {
    if (!this.errors.has("state")) this.#confirm(Math.max(revision, this.revision), now());
  }

  /** Records that the state is current as of `revision`. The revision only decreases after a restore. */
  #confirm(revision: number, at: number): void {
    this.revision = revision;
    this.confirmedAt = at;
    this.waiters.forEach((wake) => wake());
  }

  end(): void {
    this.closed = true;
    this.waiters.forEach((wake) => wake());
  }

  failed(part: Part, error: LlmConfigError): void {
    const before = this.errors.get(part);
    this.errors.set(part, error);
    // Report each outage once, even though the address and timing in the message vary between
    // attempts.
    if ((before instanceof NotSent && error instanceof NotSent) || before?.message === error.message) return;
    this.#log("warn", error.message);
    guarded(() => this.#options.onError?.(error), (fault) => this.#logFault(fault));
  }

  clear(part: Part): void {
    const error = this.errors.get(part);
    this.errors.delete(part);
    if (error) this.#log("info", `recovered from: ${error.message}`);
  }

  #warnAboutMasked(values: Values): void {
    if (this.reveal) return;
    const masked = Object.keys(values).filter((key) => values[key] === MASK);
    const newKeys = masked.filter((key) => !this.#masked.has(key)).join(", ");
    this.#masked = new Set(masked);
    if (!newKeys) return;
    this.#log("warn", `secrets are masked as ${MASK}: ${newKeys}; pass reveal: true to read them`);
  }

  #logFault(error: unknown): void {
    this.#log("warn", `callback failed: ${describe(error, this.reveal)}`);
  }

  #log(level: "warn" | "info", message: string): void {
    guarded(() => (this.#options.logger ?? STANDARD_ERROR)[level](`${this.namespace}: ${message}`), () => {});
  }
}

/** Runs an application callback, catching exceptions and rejections so that they can't stop syncing or the process. */
function guarded(callback: () => unknown, failed: (error: unknown) => void): void {
  new Promise((resolve) => resolve(callback())).catch(failed);
}
