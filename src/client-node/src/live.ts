// A live config loads a namespace once, keeps it up to date with a watch and serves reads from
// memory.

import { CacheFile } from "./cache.js";
import { Client } from "./client.js";
import { InvalidOption, LlmConfigError } from "./errors.js";
import { Syncer } from "./follow.js";
import { freeze, isPlain, members, read, Values, write } from "./json.js";
import { checkOptions, milliseconds, Optional } from "./options.js";
import { Reporter } from "./report.js";
import { now, Scope } from "./scope.js";
import { check, targetText } from "./share.js";
import type { Snapshot } from "./snapshot.js";
import type { Item } from "./state.js";
import { serializeCalls } from "./uptake.js";
import { View } from "./view.js";

/**
 * The user ID, or other identifier, used to evaluate rollouts. Numbers are converted to strings. Pass null or
 * undefined to get the stable values.
 */
export type Target = string | number | bigint | null | undefined;

/** A minimal logger interface, compatible with `console`, pino and winston. */
export interface Logger {
  warn(message: string): unknown;
  info(message: string): unknown;
}

export type LiveOptions<T = Values> = Optional<{
  /** The environment to read from. Defaults to `base`. */
  env: string;
  /** Converts a copy of the raw values into `value`. Throw to reject invalid values. Defaults to no conversion. */
  parse: (values: Values) => T;
  /** Whether to return secrets in plaintext. Defaults to false. */
  reveal: boolean;
  /** Path to a cache file used at startup if the cluster is unreachable. Requires `cacheKey` if `reveal` is set. */
  cacheFile: string;
  /** A 32-byte key used to encrypt the cache file. */
  cacheKey: Uint8Array;
  /** Timeout for the initial load. Defaults to 5 seconds with a usable cache file, or the client's `timeoutMs`. */
  startTimeoutMs: number;
  /** Called with the initial snapshot and after every update. */
  onChange: (snapshot: Snapshot<T>) => unknown;
  /** Called whenever a new error occurs. */
  onError: (error: LlmConfigError) => unknown;
  /** The logger for errors and recoveries. Defaults to writing to stderr. */
  logger: Logger;
  /** Whether to report the current revision and any rejected updates to the server. Defaults to true. */
  report: boolean;
  /** The name shown by `llm-config clients`. Defaults to `LLM_CONFIG_CLIENT_NAME` if set, or `SCRIPT/HOSTNAME`. */
  name: string;
}>;

const CALLBACKS = ["parse", "onChange", "onError"] as const;
const OPTIONS = ["env", "reveal", "cacheFile", "cacheKey", "startTimeoutMs", "logger", "report", "name", ...CALLBACKS];
const ALIASES = new Map([["dev", "development"], ["stage", "staging"], ["prod", "production"]]);
const ENVIRONMENTS = ["base", ...ALIASES.values(), "edge"];

/** Stops syncing when a live config is garbage-collected, unless it still has listeners. */
const finalizers = new FinalizationRegistry<{ view: View<any>; syncer: Syncer<any> }>(({ view, syncer }) => {
  if (view.listeners.size === 0) void syncer.stop();
});

/**
 * An in-memory copy of a namespace that is kept up to date in the background.
 *
 * Reads are synchronous and never make a network request. A live config doesn't keep the process alive.
 */
export class LiveConfig<T = Values> {
  readonly #view: View<T>;
  readonly #syncer: Syncer<T> | undefined;

  private constructor(view: View<T>, syncer?: Syncer<T>) {
    this.#view = view;
    this.#syncer = syncer;
    if (syncer) finalizers.register(this, { view, syncer });
  }

  /**
   * Starts a live config. Resolves once the initial values are loaded, and rejects if they can't be
   * loaded.
   *
   * @param client - A `Client`. In tests, you can pass fixed values instead, such as `{ model:
   * "claude" }`.
   * @param namespace - A namespace, or a comma-separated list of layers with the highest priority
   * first, such as `acme/assistant,shop/assistant`.
   */
  static start<T>(
    client: Client | object,
    namespace: string,
    options: LiveOptions<T> & { readonly parse: (values: Values) => T },
  ): Promise<LiveConfig<T>>;
  static start(client: Client | object, namespace: string, options?: LiveOptions): Promise<LiveConfig>;
  static async start<T>(client: object, namespace: string, options: LiveOptions<T> = {}): Promise<LiveConfig<T>> {
    checkOptions(options, OPTIONS);
    const { env: envName = "base", reveal = false, cacheFile, cacheKey, startTimeoutMs } = options;
    const { report = true, name = "" } = options;
    const env = ALIASES.get(envName) ?? envName;
    if (!ENVIRONMENTS.includes(env)) {
      const hint = "For a custom environment, use a layer (see docs/concepts/environments-and-layers.md)";
      const expected = ENVIRONMENTS.join(", ");
      throw new InvalidOption(`env: unknown environment "${env}"; expected one of: ${expected}. ${hint}`);
    }
    const invalid = CALLBACKS.find((option) => options[option] !== undefined && typeof options[option] !== "function");
    if (invalid) throw new TypeError(`${invalid}: must be a function`);
    if (typeof reveal !== "boolean") throw new TypeError("reveal: must be true or false");
    if (typeof report !== "boolean") throw new TypeError("report: must be true or false");
    if (typeof name !== "string") throw new TypeError("name: must be a string");
    if (cacheKey !== undefined && cacheFile === undefined) throw new InvalidOption("cacheKey: requires cacheFile");
    if (startTimeoutMs !== undefined) milliseconds("startTimeoutMs", startTimeoutMs);
    const cache = cacheFile === undefined ? undefined : new CacheFile(cacheFile, { namespace, env, reveal }, cacheKey);
    const view = new View(namespace, env, options);
    if (client instanceof Client) {
      const reporter = report ? new Reporter(client.core, view, name) : undefined;
      const syncer = new Syncer(client.core, view, cache, reporter);
      await syncer.start(startTimeoutMs);
      return new LiveConfig(view, syncer);
    }
    const live = new LiveConfig(view);
    live.replaceValues(client);
    if (!view.current) throw view.lastError;
    return live;
  }

  /** The current snapshot. Keep a reference to it if you need consistent values across an `await`. */
  get snapshot(): Snapshot<T> {
    return this.#view.current!.stable;
  }

  /** The current configuration, as returned by `parse`. */
  get value(): T {
    return this.snapshot.value;
  }

  /** The current raw values, indexed by key. Secrets are masked unless `reveal` is set. */
  get values(): Values {
    return this.snapshot.values;
  }

  /** Returns the snapshot for a target, such as a user, with the new values from any rollouts that include it. */
  snapshotFor(target: Target): Snapshot<T> {
    const text = targetText(target);
    return text === undefined ? this.snapshot : this.#view.current!.of(text);
  }

  /** Returns the parsed configuration for a target. Rollout assignment is consistent across processes and SDKs. */
  valueFor(target: Target): T {
    return this.snapshotFor(target).value;
  }

  /** Returns the raw values for a target, with rollouts applied. */
  valuesFor(target: Target): Values {
    return this.snapshotFor(target).values;
  }

  /** The source of the current values. After an offline start, this is `cache` until the cluster responds. */
  get source(): "cluster" | "cache" {
    return this.snapshot.source;
  }

  /** The latest cluster revision that this live config is known to be up to date with. */
  get revision(): number {
    return this.#view.revision;
  }

  /**
   * Milliseconds since the cluster last confirmed that the values are current. This is normally
   * under 10 seconds.
   *
   * For cached values, this is the time since the cache file was saved, according to the local
   * clock.
   */
  get ageMs(): number {
    return now() - this.#view.confirmedAt;
  }

  /** The current error, if any, such as an invalid value or rollout, an unreachable cluster or a cache failure. */
  get lastError(): LlmConfigError | undefined {
    return this.#view.lastError;
  }

  /** Registers a listener for updates and returns a function that unsubscribes it. Safe to call unbound. */
  readonly subscribe = (listener: (snapshot: Snapshot<T>) => unknown): (() => void) => {
    if (typeof listener !== "function") throw new TypeError("listener: must be a function");
    const { listeners } = this.#view;
    // The wrapper lets a function be subscribed twice, and drops queued calls after it is
    // unsubscribed.
    const wrapper = serializeCalls((snapshot: Snapshot<T>): unknown => listeners.has(wrapper) && listener(snapshot));
    listeners.add(wrapper);
    return () => void listeners.delete(wrapper);
  };

  /** Waits for the live config to reach a revision. Returns false on timeout or if the live config is closed. */
  async waitForRevision(revision: number, timeoutMs: number): Promise<boolean> {
    milliseconds("timeoutMs", timeoutMs);
    const view = this.#view;
    let wake = () => {};
    const reached = new Promise<void>((resolve) => {
      wake = () => void ((view.revision >= revision || view.closed) && resolve());
    });
    view.waiters.add(wake);
    wake();
    await new Scope([]).wait(reached, timeoutMs);
    view.waiters.delete(wake);
    return this.revision >= revision;
  }

  /** Replaces all values to simulate an update. Only available if the live config was started with fixed values. */
  replaceValues(values: object): void {
    if (this.#syncer) {
      throw new TypeError("replaceValues: only available with fixed values; write to the cluster instead");
    }
    if (!isPlain(values)) throw new TypeError("values: must be a plain object; pass a Client to read from a cluster");
    const { namespace, env } = this.#view;
    const revision = this.revision + 1;
    const json = write(values, "values");
    check(read(json) as Values);
    const items = new Map<string, Item>();
    for (const [key, text] of members(json)) {
      items.set(key, { value: freeze(read(text)), text, env, version: revision, layer: "", rolloutId: 0 });
    }
    this.#view.apply({ namespace, environment: env, items, revision, cluster: "", etag: "", text: "" });
  }

  /** Stops watching and reporting, and waits for any in-progress cache write. The last values remain readable. */
  async close(): Promise<void> {
    this.#view.end();
    await this.#syncer?.stop();
  }
}
