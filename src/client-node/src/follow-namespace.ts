// Applies watch events to a resolved namespace, and reloads it if the events are insufficient.

import { asResolved, readRequest } from "./api.js";
import { call } from "./call.js";
import { numberIn } from "./core.js";
import { CacheError } from "./errors.js";
import { type ReadLimits, Syncer } from "./follow.js";
import type { HttpResponse } from "./http.js";
import type { WatchEvent } from "./models.js";
import { now, TIMED_OUT } from "./scope.js";
import { RejectedUpdate } from "./snapshot.js";
import { change, environmentsOf, State, stateOf } from "./state.js";
import { Events, PAUSE_MAX_MS } from "./stream.js";
import type { View } from "./view.js";

/** Before a full reload, wait a random delay of up to 1ms per this many bytes of configuration. */
const JITTER_BYTES_PER_MS = 2000;
/** Revisions that arrive within this gap are batched, as each update may call listeners and write the cache file. */
const BURST_GAP_MS = 5;
const BURST_MAX_MS = 250;
const BURST_STATES_MAX = 100;

export class NamespaceSyncer<T> extends Syncer<View<T>> {
  /** Size of the last full response. */
  #size = 0;
  /** Batched states that haven't been applied yet, and the deadline for applying them. */
  #pending: State[] = [];
  #flushDeadline = 0;

  protected async loadInitial(startTimeoutMs: number | undefined): Promise<void> {
    const { view } = this;
    view.tracker.settled = () => this.reporter?.changed();
    const cached = await this.#load();
    view.lastGood = cached?.snapshots.stable;
    await this.firstRead((limits) => this.#resolve(limits), startTimeoutMs, view.lastGood);
    if (view.current) return;
    if (cached) view.publish(cached.snapshots, cached.savedAt);
    else if (view.fallback) view.publish(view.fallback, -Infinity);
    else throw view.errors.get("state");
  }

  async #load() {
    const { view, cache } = this;
    try {
      const content = await cache?.load();
      if (!content) return undefined;
      const snapshots = view.read(content.state, "cache");
      if (snapshots instanceof RejectedUpdate) {
        throw new CacheError(`ignoring cache file ${cache?.path}: ${snapshots.error.message}`);
      }
      return { snapshots, savedAt: now() - content.ageMs };
    } catch (error) {
      view.failed("cache", this.wrapError(error));
      return undefined;
    }
  }

  protected async watch(): Promise<void> {
    const { view } = this;
    // The latest state from the cluster, even if it failed to parse.
    let state: State | undefined;
    // Events buffered until the last event of their revision arrives.
    let changes: WatchEvent[] = [];
    for await (const { event, isLast, wantsReport } of this.#batched(this.openWatch())) {
      this.watchScope.check();
      if (!state) {
        state = await this.#resolve({ minRevision: event.revision, known: view.content });
      } else if (event.kind === "bookmark") {
        this.#confirmUnchanged(event.revision);
      } else if (event.revision > state.revision) {
        changes.push(event);
        if (isLast === false) continue;
        state = await this.#applyRevision(state, changes, event.revision, isLast === true);
        changes = [];
      }
      if (wantsReport) this.reporter?.requested(event.revision);
      this.recordMessage();
    }
  }

  /** Yields events from the stream, and applies pending states whenever a burst of events ends or runs too long. */
  async *#batched(stream: Events): Events {
    try {
      for (;;) {
        const next = stream.next();
        if (this.#pending.length > 0) {
          // Stream errors are rethrown below, after the pending states have been applied.
          const result = await this.scope.wait(next, BURST_GAP_MS).catch(() => TIMED_OUT);
          const isLong = now() >= this.#flushDeadline || this.#pending.length > BURST_STATES_MAX;
          if (result === TIMED_OUT || isLong) await this.#flushPending();
        }
        yield (await next).value;
      }
    } finally {
      this.#pending = [];
      await stream.return(undefined as never);
    }
  }

  #confirmUnchanged(revision: number): void {
    const newest = this.#pending.pop();
    if (newest) this.#pending.push({ ...newest, revision: Math.max(revision, newest.revision) });
    else this.view.confirmUnchanged(revision);
  }

  /** Applies all events of a revision atomically. */
  async #applyRevision(state: State, changes: WatchEvent[], revision: number, isComplete: boolean): Promise<State> {
    const { view } = this;
    const environments = environmentsOf(view.env);
    const relevant = changes.filter(({ entry }) => environments.includes(entry.env));
    if (relevant.length === 0) {
      if (isComplete) this.#confirmUnchanged(revision);
      return state;
    }
    // Events don't include secret values, so those require a full reload.
    const needsSecrets = view.reveal && relevant.some(({ entry }) => entry.secret);
    const changed = isComplete && !needsSecrets && change(state, relevant);
    if (changed) {
      if (this.#pending.push(changed) === 1) this.#flushDeadline = now() + BURST_MAX_MS;
      return changed;
    }
    await this.#flushPending();
    await this.watchScope.sleep(this.jitter());
    return this.#resolve({ minRevision: revision });
  }

  protected override jitter(): number {
    return Math.random() * Math.min(this.#size / JITTER_BYTES_PER_MS, PAUSE_MAX_MS);
  }

  /** Fetches and applies the full state. The server responds with 304 if the values still match `known`. */
  async #resolve(read: ReadLimits & { minRevision?: number; known?: State | undefined }) {
    const { core, view } = this;
    const { timeoutMs, failFast, known } = read;
    const minRevision = this.minRevision(read.minRevision);
    const options = { env: view.env, reveal: view.reveal, minRevision, timeoutMs };
    let ageMs = 0;
    const request = readRequest(core, ["resolve", view.namespace], options, (response: HttpResponse): State => {
      // Staleness only matters for the initial load. Later reads follow a watch event that just
      // confirmed the revision.
      if (!view.current) ageMs = numberIn(response.headers, "x-config-staleness-ms") ?? 0;
      if (!known || response.status !== 304) return stateOf(asResolved(response));
      const revision = numberIn(response.headers, "x-config-revision") ?? known.revision;
      return { ...known, revision, cluster: response.headers["x-config-cluster"] ?? "", text: "" };
    });
    const headers = known?.etag ? { "if-none-match": known.etag } : {};
    const state = await call(core, { ...request, headers, failFast, scope: this.watchScope });
    this.#size = state.text.length || this.#size;
    view.clear("link");
    return this.#apply(state, ageMs);
  }

  async #flushPending(): Promise<void> {
    const [newest, ...skipped] = this.#pending.splice(0).reverse();
    if (!newest) return;
    // An invalid value must not block valid changes earlier in the batch, such as a rollback.
    const parses = (state: State) => !(this.view.read(state, "cluster") instanceof RejectedUpdate);
    const lastGood = skipped.length > 0 && !parses(newest) && skipped.find(parses);
    for (const state of lastGood ? [lastGood, newest] : [newest]) if (!this.scope.stopped) await this.#apply(state);
  }

  async #apply(state: State, ageMs = 0): Promise<State> {
    const { view, cache } = this;
    const isApplied = view.apply(state, ageMs);
    this.reporter?.changed();
    if (isApplied) {
      const saving = cache?.save(state, ageMs);
      await saving?.then(() => view.clear("cache"), (error) => view.failed("cache", this.wrapError(error)));
    }
    return state;
  }
}
