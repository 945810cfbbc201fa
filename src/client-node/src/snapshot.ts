// Immutable snapshots of a live config: the stable snapshot, plus one for each combination of
// rollouts.

import { type Candidate, isSameRollout, type Item, variantOf } from "./entries.js";
import { type LlmConfigError, ParseError } from "./errors.js";
import { copy, isEqual, type Json, markFrozen, type Values } from "./json.js";
import { named, parsed, ParseFailure } from "./parse.js";
import { problemOf } from "./problem.js";
import { Prompt } from "./prompt.js";
import { includesTarget, PREFIX } from "./share.js";
import type { State } from "./state.js";
import { connectPrompts, type PromptSource } from "./typed-prompts.js";

/** Maximum number of rollout combinations to cache. */
const CACHE_SIZE_MAX = 256;
/** The cache key of the stable snapshot for callers with a user. No list of keys has this name. */
const STABLE_FOR_USERS = "\0";
const WITH_USER = { hasUser: true };

/** A consistent, immutable view of the configuration at a single revision. */
export interface Snapshot<T = Values> {
  /** The configuration, as returned by `parse`. */
  readonly value: T;
  readonly values: Values;
  /** The source environment of each value. */
  readonly sources: Readonly<Record<string, string>>;
  /** The source layer of each value. Empty if layers aren't used. */
  readonly namespaces: Readonly<Record<string, string>>;
  readonly revision: number;
  readonly source: "cluster" | "cache" | "fallback";
  /** The cluster ID, or an empty string if the server didn't report it. */
  readonly cluster: string;
  /**
   * Returns a label that identifies a value's source and version, such as `production@7`, for use
   * in metrics and traces. A candidate's label is `rollout@ID` at every step of its rollout. If
   * layers are used, the label includes the layer, e.g. `acme/assistant:production@7`. A
   * fallback value's label is `fallback`.
   *
   * Returns undefined if the key doesn't exist, or if the values come from a cache file without versions.
   */
  variant(key: string): string | undefined;
}

/** @internal The application's `parse` option. If `secret` is set, errors omit the application's messages. */
export interface Parser<T> {
  readonly parse: ((values: Values) => T) | undefined;
  readonly secret: boolean;
  /** Returns the source of a prompt that `parse` has created. */
  readonly sourceOf: (key: string, reader: Reader<T>) => PromptSource;
}

/** @internal A caller, and the snapshot that it is served. */
export interface Reader<T> {
  readonly tenant: string;
  /** Undefined for a caller without a user. Users share a parsed value, so its reader has an empty user. */
  readonly user: string | undefined;
  readonly snapshots: Snapshots<T>;
  readonly snapshot: Snapshot<T>;
}

/** @internal `error` goes to the application, and `problem` to the server. */
export interface RejectedRollout {
  readonly candidate: Candidate;
  readonly error: ParseError;
  readonly problem: string;
  /** Set if the candidate is valid on its own. Lists the keys of the candidates that are invalid together. */
  readonly combination?: readonly string[] | undefined;
  /** Set if the candidate hasn't failed, and earlier renders only predict that it would. */
  readonly isPredicted?: boolean;
}

/** @internal A rejected update, or the rejected rollouts of a valid update. */
export class RejectedUpdate<E extends LlmConfigError = ParseError> {
  constructor(
    readonly error: E,
    readonly problem: string,
    readonly revision: number,
    readonly rollouts: readonly RejectedRollout[] = [],
  ) {}

  /** Adds rollouts to a rejection and to its problem, from which the server finds the entries to fix. */
  static including<E extends LlmConfigError>(
    update: RejectedUpdate<E> | undefined,
    rollouts: readonly RejectedRollout[],
    revision: number,
  ): RejectedUpdate<E | ParseError> | undefined {
    const last = rollouts.at(-1);
    if (!last) return update;
    if (!update) return new RejectedUpdate(last.error, last.problem, revision, rollouts);
    const problem = update.rollouts.length > 0 ? update.problem : `${last.problem}; ${update.problem}`;
    return new RejectedUpdate(update.error, problem, update.revision, [...update.rollouts, ...rollouts]);
  }
}

/** @internal Candidates are parsed on first use, so that an update costs one parse however many rollouts run. */
export class Snapshots<T> {
  readonly stable: Snapshot<T>;
  readonly candidates: readonly Candidate[];
  readonly guardedCandidates: readonly Candidate[];
  /** Called when a read finds an invalid candidate or combination. */
  onRejection: (() => void) | undefined;
  readonly #metadata: Omit<Snapshot, "value" | "values" | "variant">;
  readonly #items: ReadonlyMap<string, Item>;
  readonly #parser: Parser<T>;
  /** Whether each candidate that has been parsed is valid on its own, by key. */
  readonly #validity = new Map<string, boolean>();
  readonly #rejected = new Map<string, RejectedRollout>();
  /** Cached snapshots, keyed by the rollouts they include. */
  readonly #cache = new Map<string, Snapshot<T> | ParseFailure>();
  /** The stable values. This object isn't frozen, because V8 copies frozen objects ten times slower. */
  #values: Values | undefined;
  /** Whether combinations are too many to cache, and `parse` has never modified its input. */
  #sharesValues: boolean;
  /** Whether `parse` creates prompts. They record whether their caller has a user, so users need their own copy. */
  #hasPrompts = false;

  /**
   * Throws a `RejectedUpdate` if the stable values fail to parse.
   *
   * @param lastGood - Returns the last valid values.
   */
  constructor(
    readonly state: State,
    source: Snapshot["source"],
    parser: Parser<T>,
    lastGood: () => Values | undefined,
  ) {
    const { entries, revision, cluster } = state;
    this.candidates = entries.candidates();
    this.guardedCandidates = this.candidates.filter(({ rollout }) => rollout.rolloutGuarded);
    this.#metadata = { ...entries.origins, revision, source, cluster };
    this.#items = entries.stable;
    this.#parser = parser;
    this.#sharesValues = 2 ** this.candidates.length > CACHE_SIZE_MAX;
    if (parser.parse && this.#sharesValues) {
      for (const { value } of [...this.#items.values(), ...this.candidates]) markFrozen(value);
    }
    const stable = this.#with([], { hasUser: false });
    if (stable instanceof ParseFailure) throw this.#rejectState(stable, lastGood());
    this.stable = stable;
  }

  /** Like the constructor, but returns the rejection instead of throwing it. */
  static read<T>(...args: ConstructorParameters<typeof Snapshots<T>>): Snapshots<T> | RejectedUpdate {
    try {
      return new Snapshots(...args);
    } catch (error) {
      if (error instanceof RejectedUpdate) return error;
      throw error;
    }
  }

  /** The number of cached snapshots. */
  get size(): number {
    return this.#cache.size;
  }

  /** The rollouts that are known to be invalid. See `check`. */
  get rejection(): RejectedUpdate | undefined {
    const rollouts = this.candidates.flatMap(({ key }) => this.#rejected.get(key) ?? []);
    return RejectedUpdate.including<ParseError>(undefined, rollouts, this.state.revision);
  }

  /**
   * Parses the candidates, and returns true if it rejected another one.
   *
   * @param rejected - The rejections of the previous state. They are always parsed again, so that reports don't flap.
   * @param known - The candidates of the previous state. Unless they have changed, they are left for later.
   */
  check(rejected: readonly RejectedRollout[] = [], known: readonly Candidate[] = []): boolean {
    const count = this.#rejected.size;
    for (const candidate of this.candidates) {
      const before = known.find(({ key }) => key === candidate.key);
      if (!isSameRollout(candidate.rollout, before?.rollout)) this.#isValid(candidate);
    }
    for (const { candidate, combination = [candidate.key] } of rejected) {
      this.#select(({ key }) => combination.includes(key));
    }
    return this.#rejected.size > count;
  }

  /** Reuses the result of an earlier `check` of the same state. */
  restoreCheck(rejected: readonly RejectedRollout[]): void {
    for (const { key } of this.candidates) this.#validity.set(key, true);
    for (const rollout of rejected) {
      this.#rejected.set(rollout.candidate.key, rollout);
      this.#validity.set(rollout.candidate.key, rollout.combination !== undefined);
    }
  }

  of(target: string | undefined): Snapshot<T> {
    if (target === undefined) return this.stable;
    const count = this.#rejected.size;
    const snapshot = this.#select((candidate) => includesTarget(candidate, target));
    if (this.#rejected.size > count) this.onRejection?.();
    return snapshot;
  }

  #select(includes: (candidate: Candidate) => boolean): Snapshot<T> {
    const chosen = this.candidates.filter((candidate) => includes(candidate) && this.#isValid(candidate));
    const result = this.#with(chosen);
    if (!(result instanceof ParseFailure)) return result;
    // Candidates that are valid individually may be invalid in combination.
    this.#rejectCombination(chosen, result);
    const stable = this.#with([]);
    return stable instanceof ParseFailure ? this.stable : stable;
  }

  #rejectCombination(chosen: readonly Candidate[], failure: ParseFailure): void {
    const keys = chosen.map(({ key }) => key);
    const isKnown = (key: string) => this.#rejected.get(key)?.combination?.every((other) => keys.includes(other));
    if (keys.some(isKnown) || keys.every((key) => this.#rejected.has(key))) return;
    // Leave out the user's unrelated rollouts, because a rejection pauses a rollout.
    for (const candidate of chosen) {
      const others = chosen.filter((each) => each !== candidate);
      const result = others.length > 1 && this.#with(others);
      if (result instanceof ParseFailure) [chosen, failure] = [others, result];
    }
    for (const candidate of chosen) this.#reject(candidate, failure, chosen.map(({ key }) => key));
  }

  #isValid(candidate: Candidate): boolean {
    if (!this.#validity.has(candidate.key)) {
      const result = this.#parser.parse && this.#with([candidate]);
      if (result instanceof ParseFailure) this.#reject(candidate, result);
      this.#validity.set(candidate.key, !(result instanceof ParseFailure));
    }
    return this.#validity.get(candidate.key)!;
  }

  #reject(candidate: Candidate, { detail, issues }: ParseFailure, combination?: readonly string[]): void {
    const { key, value } = candidate;
    if (this.#rejected.has(key)) return;
    const subject = `${PREFIX}${key}: ${combination ? "combined with other rollouts: " : ""}`;
    const error = new ParseError(subject + detail, this.state.revision);
    const problem = subject + problemOf(issues, {}, { [key]: value });
    this.#rejected.set(key, { candidate, error, problem, combination });
  }

  /** Rejects invalid stable values, and each candidate that neither fixes them nor parses with `lastGood`. */
  #rejectState({ detail, issues }: ParseFailure, lastGood: Values | undefined) {
    for (const candidate of lastGood ? this.candidates : []) {
      const result = this.#parse(Object.freeze({ ...lastGood, [candidate.key]: candidate.value }));
      const isInvalid = result instanceof ParseFailure && this.#with([candidate]) instanceof ParseFailure;
      if (isInvalid) this.#reject(candidate, result);
    }
    const { revision } = this.state;
    const problem = problemOf(issues, lastGood ?? {}, valuesOf(this.#items));
    const update = new RejectedUpdate(new ParseError(detail, revision), problem, revision);
    return RejectedUpdate.including(update, [...this.#rejected.values()], revision);
  }

  #with(chosen: readonly Candidate[], { hasUser } = WITH_USER): Snapshot<T> | ParseFailure {
    const isStableForUsers = chosen.length === 0 && hasUser && this.#hasPrompts;
    const name = isStableForUsers ? STABLE_FOR_USERS : chosen.map((candidate) => candidate.key).join("\0");
    const state = this.#cache.get(name) ?? this.#build(chosen, hasUser);
    if (this.#cache.size < CACHE_SIZE_MAX || isStableForUsers) this.#cache.set(name, state);
    return state;
  }

  #build(chosen: readonly Candidate[], hasUser: boolean): Snapshot<T> | ParseFailure {
    // Spreading is faster, but each frozen result leaves garbage that only a full collection frees.
    const isFrequent = this.#sharesValues && this.#cache.size >= CACHE_SIZE_MAX;
    const values = isFrequent ? { ...(this.#values ??= valuesOf(this.#items)) } : valuesOf(this.#items);
    for (const { key, value } of chosen) values[key] = value;
    const [result, prompts] = Prompt.collect(() => this.#parse(Object.freeze(values), chosen.length > 1));
    if (result instanceof ParseFailure) return result;
    const variant = variants(this.#items, chosen, this.#metadata.source);
    const snapshot = Object.freeze({ value: result.value, values, ...this.#metadata, variant });
    if (prompts.size === 0) return snapshot;
    if (!hasUser) this.#hasPrompts = true;
    const reader = { tenant: this.state.tenant ?? "", user: hasUser ? "" : undefined, snapshots: this, snapshot };
    return connectPrompts(snapshot, prompts, (key) => this.#parser.sourceOf(key, reader));
  }

  /**
   * Runs `parse` on a copy of the values.
   *
   * N rollouts have 2^N combinations, so beyond a few rollouts most reads miss the cache. `parse` must see each
   * combination, because it may compare keys. To cost only what `parse` reads, the combination isn't copied.
   */
  #parse(values: Values, isCombination = false): { value: T } | ParseFailure {
    const { parse, secret } = this.#parser;
    if (!parse) return { value: values as T };
    if (isCombination && this.#sharesValues) {
      const result = parsed(parse, values, markFrozen(values), secret);
      // The failure may only be an attempt to modify the frozen values.
      if (!(result instanceof ParseFailure)) return result;
    }
    const copies = new Set<object>();
    const input = named(copy(values, (copied) => (copies.add(copied), copied)));
    const result = parsed(parse, values, input, secret, copies);
    // Outside strict mode, modifying a frozen object fails silently.
    this.#sharesValues &&= isEqual(values, input);
    return result;
  }
}

function valuesOf(items: ReadonlyMap<string, Item>): Record<string, Json> {
  return Object.fromEntries([...items.values()].map((item) => [item.key, item.value]));
}

function variants(items: ReadonlyMap<string, Item>, chosen: readonly Candidate[], source: string): Snapshot["variant"] {
  return (key) => {
    if (source === "fallback") return items.has(key) ? source : undefined;
    const rollout = chosen.find((each) => each.key === key)?.rollout;
    // For a rollout without an ID, the server also uses the version of the current step.
    const version = rollout?.rolloutId || rollout?.version || 0;
    const item = rollout ? { layer: rollout.layer, env: "rollout", version } : items.get(key);
    return item && variantOf(item);
  };
}
