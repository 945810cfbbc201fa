// Live configurations: a namespace that is read once, kept up to date by a watch, and served from memory.

import { CacheFile } from "./cache.js";
import { Client } from "./client.js";
import { InvalidOption, LlmConfigError } from "./errors.js";
import { Follower } from "./follow.js";
import { freeze, isPlain, members, read, Values, write } from "./json.js";
import { known, milliseconds, Optional } from "./options.js";
import { Reporter } from "./report.js";
import { now, Scope } from "./scope.js";
import { check, targetText } from "./share.js";
import type { Snapshot } from "./snapshot.js";
import type { Item } from "./state.js";
import { inTurn } from "./uptake.js";
import { View } from "./view.js";

/** A user, or another thing that a rollout can choose; null or undefined for everybody. Numbers count as their text. */
export type Target = string | number | bigint | null | undefined;

/** `console` is one, and so are the loggers of pino and winston. */
export interface Logger {
  warn(message: string): unknown;
  info(message: string): unknown;
}

export type LiveOptions<T = Values> = Optional<{
  /** `base` when absent. */
  env: string;
  /** Makes `value` from a copy of the values, and throws if they do not fit. Without it, `value` is `values`. */
  parse: (values: Values) => T;
  /** Gives the plaintext of secrets. */
  reveal: boolean;
  /** For starts without a node. With `reveal` it needs `cacheKey`. */
  cacheFile: string;
  /** 32 bytes that the cache file is encrypted with. */
  cacheKey: Uint8Array;
  /** For the cluster to give the first state: 5 s when the cache file has one, else the client's `timeoutMs`. */
  startTimeoutMs: number;
  /** Called with the first state and with each new one. */
  onChange: (snapshot: Snapshot<T>) => unknown;
  /** Called with each new error. */
  onError: (error: LlmConfigError) => unknown;
  /** Is told of errors and of their end; standard error when absent. */
  logger: Logger;
  /** Unless false, it tells a node which revision it runs and what it has refused. */
  report: boolean;
  /** For `llm-config clients`: the variable LLM_CONFIG_CLIENT_NAME when absent, else `PROGRAM/HOST`. */
  name: string;
}>;

const CALLBACKS = ["parse", "onChange", "onError"] as const;
const OPTIONS = ["env", "reveal", "cacheFile", "cacheKey", "startTimeoutMs", "logger", "report", "name", ...CALLBACKS];
const ALIASES = new Map([["dev", "development"], ["stage", "staging"], ["prod", "production"]]);
const ENVIRONMENTS = ["base", ...ALIASES.values(), "edge"];

/** Ends a follower whose live configuration was dropped, unless the application still listens. */
const dropped = new FinalizationRegistry<{ view: View<any>; follower: Follower<any> }>(({ view, follower }) => {
  if (view.listeners.size === 0) void follower.stop();
});

/** Reading it sends nothing and never waits. It does not keep the process alive. */
export class LiveConfig<T = Values> {
  readonly #view: View<T>;
  readonly #follower: Follower<T> | undefined;

  private constructor(view: View<T>, follower?: Follower<T>) {
    this.#view = view;
    this.#follower = follower;
    if (follower) dropped.register(this, { view, follower });
  }

  /**
   * Returns with the first state, or throws why there is none.
   * `namespace` may be layers, nearest first: `acme/assistant,shop/assistant`.
   * For tests of an application, `client` may also be the values themselves, such as `{ model: "claude" }`.
   */
  static start<T>(
    client: Client | object,
    namespace: string,
    options: LiveOptions<T> & { readonly parse: (values: Values) => T },
  ): Promise<LiveConfig<T>>;
  static start(client: Client | object, namespace: string, options?: LiveOptions): Promise<LiveConfig>;
  static async start<T>(client: object, namespace: string, options: LiveOptions<T> = {}): Promise<LiveConfig<T>> {
    const { env: given = "base", reveal = false, cacheFile, cacheKey, startTimeoutMs } = known(options, OPTIONS);
    const { report = true, name = "" } = options;
    const env = ALIASES.get(given) ?? given;
    if (!ENVIRONMENTS.includes(env)) {
      const remedy = "for another one use a layer over one of these, see docs/layers.md";
      throw new InvalidOption(`env: "${env}" is not an environment; allowed are ${ENVIRONMENTS.join(", ")}; ${remedy}`);
    }
    const wrong = CALLBACKS.find((one) => options[one] !== undefined && typeof options[one] !== "function");
    if (wrong) throw new TypeError(`${wrong}: must be a function`);
    if (typeof reveal !== "boolean") throw new TypeError("reveal: must be true or false");
    if (typeof report !== "boolean") throw new TypeError("report: must be true or false");
    if (typeof name !== "string") throw new TypeError("name: must be a text");
    if (cacheKey !== undefined && cacheFile === undefined) throw new InvalidOption("cacheKey: give cacheFile too");
    if (startTimeoutMs !== undefined) milliseconds("startTimeoutMs", startTimeoutMs);
    const cache = cacheFile === undefined ? undefined : new CacheFile(cacheFile, { namespace, env, reveal }, cacheKey);
    const view = new View(namespace, env, options);
    if (client instanceof Client) {
      const reporter = report ? new Reporter(client.core, view, name) : undefined;
      const follower = new Follower(client.core, view, cache, reporter);
      await follower.start(startTimeoutMs);
      return new LiveConfig(view, follower);
    }
    const live = new LiveConfig(view);
    live.replaceValues(client);
    if (!view.current) throw view.lastError;
    return live;
  }

  /** The state as a whole: take it once where several values have to fit together across an `await`. */
  get snapshot(): Snapshot<T> {
    return this.#view.current!.everybody;
  }

  /** The result of `parse`. */
  get value(): T {
    return this.snapshot.value;
  }

  /** The values by key, secrets masked unless they are revealed. */
  get values(): Values {
    return this.snapshot.values;
  }

  /** `snapshot` for a target, such as a user: with the new values of those rollouts that have it in their share. */
  snapshotFor(target: Target): Snapshot<T> {
    const text = targetText(target);
    return text === undefined ? this.snapshot : this.#view.current!.of(text);
  }

  /** `value` likewise. The same target gets the same in every process and language. */
  valueFor(target: Target): T {
    return this.snapshotFor(target).value;
  }

  /** `values` likewise. */
  valuesFor(target: Target): Values {
    return this.snapshotFor(target).values;
  }

  /** `cache` from an offline start until a node has answered. */
  get source(): "cluster" | "cache" {
    return this.snapshot.source;
  }

  /** Nothing up to this revision of the cluster is missing here. */
  get revision(): number {
    return this.#view.revision;
  }

  /**
   * Since the cluster last confirmed that this is the newest; at most about 10 s while all is well.
   * From a cache file: since it was saved, by this machine's clock.
   */
  get ageMs(): number {
    return now() - this.#view.confirmedAt;
  }

  /** The current problem: a state or a rollout that does not parse, a cluster that is down, or a cache file. */
  get lastError(): LlmConfigError | undefined {
    return this.#view.lastError;
  }

  /** Calls the listener with each new state, until the returned function is called. It needs no `this`. */
  readonly subscribe = (listener: (snapshot: Snapshot<T>) => unknown): (() => void) => {
    if (typeof listener !== "function") throw new TypeError("listener: must be a function");
    const { listeners } = this.#view;
    // Of its own, so that one function can be subscribed twice; silent once it is taken away.
    const own = inTurn((snapshot: Snapshot<T>): unknown => listeners.has(own) && listener(snapshot));
    listeners.add(own);
    return () => void listeners.delete(own);
  };

  /** Waits until nothing up to this revision is missing; false when that takes longer, or it is closed. */
  async waitForRevision(revision: number, timeoutMs: number): Promise<boolean> {
    milliseconds("timeoutMs", timeoutMs);
    const view = this.#view;
    let wake = () => {};
    const reached = new Promise<void>((resolve) => {
      wake = () => void ((view.revision >= revision || view.ended) && resolve());
    });
    view.waiters.add(wake);
    wake();
    await new Scope([]).wait(reached, timeoutMs);
    view.waiters.delete(wake);
    return this.revision >= revision;
  }

  /** Replaces all values, as a change in the cluster would. Only for a live configuration of given values. */
  replaceValues(values: object): void {
    if (this.#follower) throw new TypeError("replaceValues: this live configuration follows a cluster; write there");
    if (!isPlain(values)) throw new TypeError("values: must be a plain object; for a cluster, give a Client");
    const { namespace, env } = this.#view;
    const revision = this.revision + 1;
    const whole = write(values, "values");
    check(read(whole) as Values);
    const items = new Map<string, Item>();
    for (const [key, text] of members(whole)) {
      items.set(key, { value: freeze(read(text)), text, env, version: revision, layer: "" });
    }
    this.#view.take({ namespace, environment: env, items, revision, cluster: "", etag: "", text: "" });
  }

  /** Ends following and reporting, and returns when the cache file is whole. The last state stays readable. */
  async close(): Promise<void> {
    this.#view.end();
    await this.#follower?.stop();
  }
}
