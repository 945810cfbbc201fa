// Holds a live config's current state and errors. Updates replace the state atomically. If an
// update fails to parse, the previous state is kept and the error is reported.

import { type LlmConfigError, ParseError } from "./errors.js";
import type { LiveOptions } from "./live.js";
import type { Report } from "./schedule.js";
import { now } from "./scope.js";
import { RejectedUpdate, Snapshot, Snapshots } from "./snapshot.js";
import { fixedState, isSame, State } from "./state.js";
import { MASK, Status } from "./status.js";
import { ListenerTracker, Position, serializeCalls } from "./uptake.js";

export class View<T> extends Status<T> {
  readonly listeners = new Set<(snapshot: Snapshot<T>) => unknown>();
  readonly tracker = new ListenerTracker((error) => this.logFault(error));
  current: Snapshots<T> | undefined;
  fallback: Snapshots<T> | undefined;
  /** The last valid snapshot. At startup, this comes from the cache file. */
  lastGood: Snapshot<T> | undefined;
  /** The last valid state received from the cluster. */
  content: State | undefined;
  /** Set if the latest update was rejected entirely. */
  #rejection: RejectedUpdate<LlmConfigError> | undefined;

  constructor(namespace: string, env: string, options: LiveOptions<T>) {
    super(namespace, env, options);
    if (options.onChange) this.listeners.add(serializeCalls(options.onChange));
  }

  setFallback(json: string): void {
    const snapshots = this.read(fixedState(json, "fallback", this.namespace, this.env, 0), "fallback");
    const rejection = snapshots instanceof RejectedUpdate ? snapshots : snapshots.rejection;
    if (rejection) throw new ParseError(`fallback: ${rejection.error.detail}`);
    this.fallback = snapshots as Snapshots<T>;
  }

  report(): Report {
    const { tracker, position, rejection } = this;
    const problem = rejection && { problem: rejection.problem, refused_revision: rejection.revision };
    return { ...(tracker.lastApplied ?? position), ...problem };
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
    if (state.items.size === 0 && this.#isLost(state)) return this.#reject(this.dataLoss(state.revision));
    if (state.items.size === 0 && (!this.current || this.current === this.fallback)) this.warnAboutEmpty();
    const snapshots = this.read(state, "cluster");
    if (snapshots instanceof RejectedUpdate) return this.#reject(snapshots);
    this.#rejection = undefined;
    this.clear("state");
    const isNew = !this.content || !isSame(this.content, state);
    this.content = state;
    this.publish(snapshots, now() - ageMs, isNew);
    return true;
  }

  #reject(rejection: RejectedUpdate<LlmConfigError>): false {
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
    return Snapshots.read(state, source, this.parser, () => this.lastGood?.values);
  }

  publish(snapshots: Snapshots<T>, confirmedAt: number, isNew = true): void {
    const { stable, rejection } = snapshots;
    const before = this.position;
    this.current = snapshots;
    this.lastGood = stable;
    this.confirm(stable.revision, confirmedAt);
    this.warnAboutMasked(Object.keys(stable.values).filter((key) => stable.values[key] === MASK));
    if (rejection) this.failed("rollout", rejection.error);
    else this.clear("rollout");
    if (isNew) void this.tracker.notify([...this.listeners].map((listener) => () => listener(stable)), before);
  }
}
