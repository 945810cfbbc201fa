// Starts and stops a live config, reopens its watch after failures, and writes its cache file.

import { setImmediate as nextTurn } from "node:timers/promises";
import type { CacheFile } from "./cache.js";
import type { Core } from "./core.js";
import { Closed, InvalidArgument, LlmConfigError, NotFound, NotSent, PermissionDenied, Rejected } from "./errors.js";
import { isFromCluster } from "./failure.js";
import { describe } from "./parse.js";
import { Refresher } from "./refresh.js";
import type { Reporter } from "./report.js";
import { backoff, detached, now, Scope, Stop } from "./scope.js";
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

/** Returns true if a live config can start from its cache file or fallback despite an error. */
function isTransient(error: unknown): error is LlmConfigError {
  if (!(error instanceof Rejected)) return error instanceof NotSent;
  return !isFromCluster(error) || !PERMANENT_ERRORS.some((kind) => error instanceof kind);
}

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
    await detached(() => {
      this.#running = Promise.all([this.run(), this.reporter?.run(this.scope)]);
      if (this.#needsSave) this.saveLater();
      return this.reporter?.waitForFirstReport();
    });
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
      if (!canStartOffline || !isTransient(error)) throw error;
      view.failed("link", error);
    }
  }

  /** Returns true once the cluster's state is known to be at most `maxAgeMs` old. */
  async refresh(maxAgeMs: number, timeoutMs: number): Promise<boolean> {
    if (this.scope.stopped) return false;
    const deadline = now() + timeoutMs;
    // Wait in the foreground, so that the process doesn't exit in the meantime.
    const isCurrent = await this.#refresher.wait(maxAgeMs, timeoutMs, this.core.scope.and(this.#stop));
    await this.reporter?.refresh(deadline);
    return isCurrent;
  }

  /** Records that a watch message has been processed. */
  protected recordMessage(): void {
    this.watchScope.check();
    this.#failures = 0;
    this.#refresher.recordMessage();
    this.reporter?.checkToken();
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
      view.reportChanged();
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

  protected openWatch(onPossibleErase: () => void): Events {
    const [{ attempt }, hasFailed] = [this.#refresher, this.#failures > 0];
    const request = {
      params: { namespace: this.view.namespace },
      headers: this.reporter?.headers,
      onPossibleErase,
      // Don't retry forever, so that an outage shows up in `lastError` and doesn't stall `refresh`.
      get giveUp() {
        return hasFailed || attempt.hasWaiters ? "fail-fast" : "after-timeout";
      },
    } as const;
    return events(this.core, request, this.watchScope);
  }

  /** Returns the jitter to add before reconnecting or reloading, to avoid a thundering herd. */
  protected jitter(): number {
    return 0;
  }
}
