// Loads a namespace with `resolve`, and applies watch events to it. Fetches the values that a change
// exposes, and reloads the namespace only if that isn't possible.

import { setImmediate as nextTurn } from "node:timers/promises";
import { asResolved, readRequest } from "./api.js";
import type { CacheFile } from "./cache.js";
import { call } from "./call.js";
import { numberIn } from "./core.js";
import { abortedBy, type Change, type Entries, isSet } from "./entries.js";
import { CacheError } from "./errors.js";
import { OVERRIDDEN, type ReadLimits, Syncer } from "./follow.js";
import type { HttpResponse } from "./http.js";
import { now } from "./scope.js";
import { PREFIX } from "./share.js";
import { RejectedUpdate } from "./snapshot.js";
import { changeOf, State, stateOf } from "./state.js";
import { PAUSE_MAX_MS } from "./stream.js";
import type { Update, View } from "./view.js";

/** Before a full reload, wait a random delay of up to 1ms per this many bytes of configuration. */
const JITTER_BYTES_PER_MS = 2000;
const PENDING_MAX = 100;

export class NamespaceSyncer<T> extends Syncer<View<T>> {
  protected readonly saveIntervalMs = 0;
  /** Size of the last full response. */
  #size = 0;
  /** The updates that followed the first update of this event loop turn. They are applied together. */
  readonly #pending: Update[] = [];
  #isBatching = false;

  protected async loadInitial(startTimeoutMs: number | undefined): Promise<void> {
    const { view } = this;
    const cached = await this.#load();
    view.lastGood = cached?.snapshots;
    await this.firstRead((limits) => this.#resolve(limits), startTimeoutMs, view.lastGood?.state);
    if (view.current) return;
    if (cached) view.publish(view.lastGood!, cached.savedAt);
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
    let changes: Change[] = [];
    for await (const { event, isLast, wantsReport } of this.openWatch()) {
      this.watchScope.check();
      if (!state) {
        state = await this.#resolve({ minRevision: event.revision, known: view.lastGood?.state });
      } else if (event.kind === "bookmark") {
        this.#confirmUnchanged(event.revision);
      } else if (event.revision > state.revision) {
        const change = changeOf(state.entries, event.entry, view.reveal && event.entry.secret);
        if (state.entries.environments.includes(change.env)) changes.push(change);
        if (isLast === false) continue;
        state = await this.#applyRevision(state, changes, event.revision, isLast === true);
        changes = [];
      }
      if (wantsReport) this.reporter?.requested(event.revision);
      this.recordMessage();
    }
  }

  #confirmUnchanged(revision: number): void {
    const newest = this.#pending.pop();
    if (!newest) return this.view.confirmUnchanged(revision);
    this.#pending.push({ ...newest, state: { ...newest.state, revision: Math.max(revision, newest.state.revision) } });
  }

  /** Applies the changes of a revision atomically. `isWhole` is false if the server doesn't mark the last change. */
  async #applyRevision(before: State, changes: Change[], revision: number, isWhole: boolean): Promise<State> {
    if (changes.length === 0) {
      if (isWhole) this.#confirmUnchanged(revision);
      return before;
    }
    const entries = before.entries.with(changes);
    const affectedKeys = new Set(changes.flatMap(({ key }) => [key, PREFIX + key]));
    const withheld = [...affectedKeys].flatMap((key) => entries.get(key) ?? []).filter((item) => item.withheld);
    const isKnown = before.isComplete || (withheld.length === 0 && changes.every((each) => isEnough(each, entries)));
    const fetched = isWhole && isKnown && (withheld.length > 0 ? await this.fetchWithheld(withheld, revision) : []);
    if (!fetched) {
      await this.watchScope.sleep(this.jitter());
      return this.#resolve({ minRevision: revision });
    }
    const values = fetched.map((entry) => changeOf(entries, entry));
    const state = { ...before, entries: entries.with(values), revision, etag: "" };
    this.#enqueue({ state, aborted: abortedBy(changes) });
    return state;
  }

  #enqueue(update: Update): void {
    if (this.#pending.push(update) >= PENDING_MAX || !this.#isBatching) this.#flush();
    if (this.#isBatching) return;
    this.#isBatching = true;
    void nextTurn().then(() => {
      this.#isBatching = false;
      this.#flush();
    });
  }

  #flush(ageMs = 0): void {
    if (this.#pending.length === 0 || this.scope.stopped) return;
    if (this.view.apply(this.#pending.splice(0), ageMs)) this.saveLater();
    this.reporter?.changed();
  }

  protected writeCache(cache: CacheFile, ageMs: number): Promise<void> {
    return cache.save(this.view.lastGood!.state, ageMs);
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
      this.#size = response.body.length || this.#size;
      if (!known || response.status !== 304) return stateOf(asResolved(response));
      const revision = numberIn(response.headers, "x-config-revision") ?? known.revision;
      return { ...known, revision, cluster: response.headers["x-config-cluster"] ?? "" };
    });
    const headers = { ...OVERRIDDEN, ...(known?.etag && { "if-none-match": known.etag }) };
    const state = await call(core, { ...request, headers, failFast, scope: this.watchScope });
    this.watchScope.check();
    view.clear("link");
    this.#pending.push({ state });
    this.#flush(ageMs);
    return state;
  }
}

/** Returns true if the result of a change is known without the list of overridden entries. */
function isEnough(change: Change, result: Entries): boolean {
  const { layers, environments } = result;
  // The target of such a rollout may exist in a higher-priority layer, but be hidden itself.
  if (isSet(change)) return change.layer === layers[0] || !change.key.startsWith(PREFIX + PREFIX);
  const served = result.get(change.key);
  if (served && result.distance(served) < result.distance(change)) return true;
  return change.layer === layers.at(-1) && change.env === environments.at(-1);
}
