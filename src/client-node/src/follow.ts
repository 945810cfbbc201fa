// Keeps a live config in sync with the cluster.

import { setImmediate as nextTurn } from "node:timers/promises";
import { bodyAs, readRequest } from "./api.js";
import type { CacheFile } from "./cache.js";
import { call } from "./call.js";
import type { Core } from "./core.js";
import { entry } from "./decode.js";
import type { Item } from "./entries.js";
import { Closed, InvalidArgument, LlmConfigError, NotFound, NotSent, PermissionDenied, Rejected } from "./errors.js";
import type { Entry } from "./models.js";
import { describe } from "./parse.js";
import { Refresher } from "./refresh.js";
import type { Reporter } from "./report.js";
import { backoff, now, Scope, Stop } from "./scope.js";
import type { Status } from "./status.js";
import { events, Events, PAUSE_MAX_MS } from "./stream.js";
import type { Position } from "./uptake.js";

/** Timeout for the initial load when a cache file or fallback is available. */
const START_TIMEOUT_MS = 5000;
/** Errors that retrying can't fix. Other errors, such as an expired token, fall back to the cache file at startup. */
const PERMANENT_ERRORS = [InvalidArgument, NotFound, PermissionDenied];
/** Extra delay between attempts that the cluster rejects. */
const REJECTED_DELAY_MS = 1000;
/** An outage is only reported after many retries, so its backoff starts at this failure count. */
const OUTAGE_FAILURES = 6;
/** A revision that needs more values than this causes a reload. */
const FETCHES_MAX = 16;
/** Asks the server to identify overridden entries, and to withhold the values that aren't needed yet. */
export const OVERRIDDEN = { "x-config-overridden": "true" };

/** Returns the retry delay for the given number of consecutive failures. */
export function pauseAfter(error: unknown, failures: number): number {
  if (error instanceof NotSent) return backoff(failures + OUTAGE_FAILURES, PAUSE_MAX_MS);
  // Avoid a tight retry loop if the cluster keeps rejecting the request.
  return backoff(failures, PAUSE_MAX_MS) + (failures > 0 ? REJECTED_DELAY_MS : 0);
}

export interface ReadLimits {
  readonly timeoutMs?: number | undefined;
  readonly failFast?: boolean;
}

export abstract class Syncer<V extends Status<any>> {
  readonly #stop = new Stop();
  protected scope: Scope;
  /** The scope of the current watch and its reads, which `refresh` can cancel. */
  protected watchScope: Scope;
  readonly #refresher: Refresher;
  #running: Promise<unknown> | undefined;
  /** Number of failures since the last successful response. */
  #failures = 0;
  /** Minimum time between writes of the cache file. If this is 0, only the next change retries a failed write. */
  protected abstract readonly saveIntervalMs: number;
  #needsSave = false;
  #savedAt = -Infinity;
  #saving: Promise<void> | undefined;

  constructor(
    protected readonly core: Core,
    protected readonly view: V,
    protected readonly cache?: CacheFile,
    protected readonly reporter?: Reporter,
  ) {
    this.scope = this.watchScope = core.scope.and(this.#stop);
    this.#refresher = new Refresher(core);
    view.reportChanged = () => reporter?.changed();
  }

  /** Loads the initial state and starts watching. Without a valid state, uses the cache file or fallback. */
  async start(timeoutMs: number | undefined): Promise<void> {
    await this.loadInitial(timeoutMs);
    if (this.#needsSave) await this.#save();
    if (!this.view.errors.has("link")) this.#refresher.recordInitialLoad(now() - this.view.confirmedAt);
    this.scope = this.scope.inBackground();
    this.#running = Promise.all([this.run(), this.reporter?.run(this.scope)]);
    if (this.#needsSave) this.saveLater();
  }

  protected abstract loadInitial(timeoutMs: number | undefined): Promise<void>;

  /** Calls `read` with the start timeout. Tolerates an outage if there is a cached state or a fallback. */
  protected async firstRead(
    read: (limits: ReadLimits) => Promise<unknown>,
    timeoutMs: number | undefined,
    cached: Position | undefined,
  ): Promise<void> {
    const { core, view } = this;
    // Keep reads monotonic across application restarts.
    if (cached) core.observeCachedRevision(cached.revision, cached.cluster);
    const canStartOffline = Boolean(cached ?? view.fallback);
    if (canStartOffline) timeoutMs ??= Math.min(START_TIMEOUT_MS, core.settings.timeoutMs);
    try {
      await read({ timeoutMs, failFast: canStartOffline });
    } catch (error) {
      const isTransient = error instanceof NotSent || error instanceof Rejected;
      if (!canStartOffline || !isTransient || PERMANENT_ERRORS.some((kind) => error instanceof kind)) throw error;
      view.failed("link", error);
    }
  }

  /** Returns true once the cluster's state is known to be at most `maxAgeMs` old. */
  async refresh(maxAgeMs: number, timeoutMs: number): Promise<boolean> {
    // Wait in the foreground, so that the process doesn't exit in the meantime.
    return !this.scope.stopped && this.#refresher.wait(maxAgeMs, timeoutMs, this.core.scope.and(this.#stop));
  }

  /** Records that a watch message has been processed. */
  protected recordMessage(): void {
    this.watchScope.check();
    this.#failures = 0;
    this.#refresher.recordMessage();
  }

  /** Stops syncing. Waits for the cache file to be written and for the client to deregister. */
  async stop(): Promise<void> {
    this.#stop.stop(new Closed("live config was closed"));
    await this.#running;
    await this.#saving;
  }

  protected abstract writeCache(cache: CacheFile, ageMs: number): Promise<void>;

  /** Writes the cache file in the background. Changes that arrive in the meantime share the next write. */
  protected saveLater(): void {
    this.#needsSave = this.cache !== undefined;
    if (this.#needsSave && this.#running) this.#saving ??= this.#saveUntilCurrent();
  }

  async #saveUntilCurrent(): Promise<void> {
    while (this.#needsSave) {
      const waitMs = this.#savedAt + this.saveIntervalMs - now();
      // Stopping ends the sleep early.
      await (waitMs > 0 ? this.scope.sleep(waitMs).catch(() => {}) : nextTurn());
      await this.#save();
    }
    this.#saving = undefined;
  }

  async #save(): Promise<void> {
    this.#needsSave = false;
    this.#savedAt = now();
    try {
      await this.writeCache(this.cache!, now() - this.view.confirmedAt);
      this.view.clear("cache");
    } catch (error) {
      this.#needsSave ||= this.saveIntervalMs > 0 && !this.scope.stopped;
      this.view.failed("cache", this.wrapError(error));
    }
  }

  /** Fetches the withheld values that `revision` needs. Returns undefined if a reload is required instead. */
  protected async fetchWithheld(items: readonly Item[], revision: number): Promise<Entry[] | undefined> {
    if (items.length > FETCHES_MAX) return undefined;
    const { core, view, watchScope: scope } = this;
    const fetching = items.map(({ layer, env, key, version, withheld }) => {
      // An inherited `reveal` permission only covers secrets.
      const reveal = view.reveal && withheld !== "plain";
      const options = { env, version, reveal, minRevision: this.minRevision(revision), timeoutMs: undefined };
      const request = readRequest(core, ["configs", layer || view.namespace, key], options, bodyAs(entry));
      return call(core, { ...request, scope });
    });
    const { cluster } = core;
    const entries = await Promise.all(fetching).catch(() => undefined);
    scope.check();
    // A version is masked once its entry becomes a secret, and a restore reuses versions.
    const isMasked = entries?.some(({ secret }, index) => secret && items[index]!.withheld === "plain");
    return core.cluster === cluster && !isMasked ? entries : undefined;
  }

  /** Runs the watch loop until stopped. Never rejects. */
  protected async run(): Promise<void> {
    const { view } = this;
    this.#refresher.nextAttempt();
    while (!this.scope.stopped) {
      const { attempt } = this.#refresher;
      this.watchScope = this.scope.and(attempt.stop);
      const error = await this.watch().catch((thrown: unknown) => thrown);
      if (this.watchScope.stopped) continue;
      attempt.finishLoading(true);
      view.failed("link", this.wrapError(error));
      await this.watchScope.sleep(pauseAfter(error, this.#failures++) + this.jitter()).catch(() => {});
      if (!attempt.stop.stopped) this.#refresher.nextAttempt();
    }
    // Don't log this error, because closing the client is part of a normal shutdown.
    if (!this.#stop.stopped) view.errors.set("link", new Closed("the client is closed; keeping the last known values"));
    view.end();
  }

  protected wrapError(error: unknown): LlmConfigError {
    if (error instanceof LlmConfigError) return error;
    return new LlmConfigError(`failed to watch for changes: ${describe(error, this.view.reveal)}`);
  }

  /** Opens the watch before loading the state, so that no change is missed in between, even after a restore. */
  protected abstract watch(): Promise<void>;

  protected openWatch(): Events {
    const [{ attempt }, hasFailed] = [this.#refresher, this.#failures > 0];
    const request = {
      params: { namespace: this.view.namespace },
      // Don't retry forever, so that an outage shows up in `lastError` and doesn't stall `refresh`.
      get giveUp() {
        return hasFailed || attempt.hasWaiters ? "fail-fast" : "after-timeout";
      },
    } as const;
    return events(this.core, request, this.watchScope);
  }

  /** Returns the `minRevision` option for a read that must include `revision`. */
  protected minRevision(revision: number | undefined): number | undefined {
    // Sessions already request this revision, and unlike an explicit `minRevision` they recover
    // after a restore.
    return this.core.settings.session ? undefined : revision;
  }

  /** Returns the jitter to add before reconnecting or reloading, to avoid a thundering herd. */
  protected jitter(): number {
    return 0;
  }
}
