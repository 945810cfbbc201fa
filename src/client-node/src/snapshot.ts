// Immutable snapshots of a live config: the stable snapshot, plus one for each combination of
// rollouts.

import { type LlmConfigError, ParseError } from "./errors.js";
import { copy, isEqual, type Json, markFrozen, type Values } from "./json.js";
import { keys, named, parsed, ParseFailure } from "./parse.js";
import { problemOf } from "./problem.js";
import { Candidate, includesTarget, PREFIX, split } from "./share.js";
import { column, environmentsOf, Item, State } from "./state.js";

/** Maximum number of rollout combinations to cache. */
const CACHE_SIZE_MAX = 256;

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
   * Returns undefined if the key doesn't exist or the server is too old to report versions.
   */
  variant(key: string): string | undefined;
}

/** @internal The application's `parse` option. If `secret` is set, errors omit the application's messages. */
export interface Parser<T> {
  readonly parse: ((values: Values) => T) | undefined;
  readonly secret: boolean;
}

/** @internal A rejected update or rollout. `error` goes to the application, and `problem` to the server. */
export class RejectedUpdate<E extends LlmConfigError = ParseError> {
  constructor(readonly error: E, readonly problem: string, readonly revision: number) {}
}

/** @internal */
export class Snapshots<T> {
  readonly stable: Snapshot<T>;
  /** Set if a rollout was skipped because its new value failed to parse. */
  readonly rejection: RejectedUpdate | undefined;
  /** The keys of the skipped rollouts. */
  readonly rejectedKeys: readonly string[];
  readonly #metadata: Omit<Snapshot, "value" | "values" | "variant">;
  readonly #items: ReadonlyMap<string, Item>;
  readonly #parser: Parser<T>;
  readonly #candidates: Candidate[] = [];
  /** Cached snapshots, keyed by the rollouts they include. */
  readonly #cache = new Map<string, Snapshot<T> | ParseFailure>();
  /** The stable values. This object isn't frozen, because V8 copies frozen objects ten times slower. */
  readonly #values: Values;
  /** Whether combinations are too many to cache, and `parse` has never modified its input. */
  #sharesValues: boolean;

  /**
   * Throws a `RejectedUpdate` if the stable values fail to parse.
   *
   * @param lastGood - Returns the last valid values.
   * @param rejectedKeys - The result of an earlier parse of this state. If set, candidates are parsed on demand.
   */
  constructor(
    state: State,
    source: Snapshot["source"],
    parser: Parser<T>,
    lastGood: () => Values | undefined,
    rejectedKeys?: readonly string[],
  ) {
    const { items, environment, revision, cluster } = state;
    const { stable: stableItems, candidates } = split(items, environmentsOf(environment));
    const sources = Object.freeze(column(stableItems, (item) => item.env));
    const namespaces = Object.freeze(column(stableItems, (item) => item.layer));
    this.#metadata = { sources, namespaces, revision, source, cluster };
    this.#items = stableItems;
    this.#parser = parser;
    this.#values = named(valuesOf(stableItems));
    for (const { key, value } of candidates) if (typeof value === "object" && value) keys.set(value, key);
    this.#sharesValues = 2 ** candidates.length > CACHE_SIZE_MAX;
    if (this.#sharesValues) for (const { value } of [...stableItems.values(), ...candidates]) markFrozen(value);
    const stable = this.#with([]);
    if (stable instanceof ParseFailure) {
      const problem = this.#stateProblem(stable, candidates, lastGood());
      throw new RejectedUpdate(new ParseError(stable.detail, revision), problem, revision);
    }
    this.stable = stable;
    for (const candidate of candidates) {
      if (rejectedKeys?.includes(candidate.key)) continue;
      const result = rejectedKeys ? undefined : this.#with([candidate]);
      if (result instanceof ParseFailure) {
        const error = new ParseError(`${PREFIX}${candidate.key}: ${result.detail}`, revision);
        this.rejection = new RejectedUpdate(error, rolloutProblem(candidate, result), revision);
      } else {
        this.#candidates.push(candidate);
      }
    }
    this.rejectedKeys = candidates.filter((candidate) => !this.#candidates.includes(candidate)).map(({ key }) => key);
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

  /**
   * Describes a state whose stable values fail to parse, for the client report.
   *
   * The cluster only pauses a rollout if the problem starts with its key, so a rejected candidate
   * comes first. A candidate is rejected unless it fixes the new state or parses with the last
   * valid values.
   */
  #stateProblem({ issues }: ParseFailure, candidates: readonly Candidate[], lastGood: Values | undefined): string {
    const problem = problemOf(issues, lastGood ?? {}, this.#values);
    if (!lastGood) return problem;
    for (const candidate of [...candidates].reverse()) {
      const result = this.#parse(Object.freeze({ ...lastGood, [candidate.key]: candidate.value }));
      if (result instanceof ParseFailure && this.#with([candidate]) instanceof ParseFailure) {
        return `${rolloutProblem(candidate, result)}; ${problem}`;
      }
    }
    return problem;
  }

  of(target: string | undefined): Snapshot<T> {
    if (target === undefined) return this.stable;
    const state = this.#with(this.#candidates.filter((candidate) => includesTarget(candidate, target)));
    // Candidates that are valid individually may be invalid in combination.
    return state instanceof ParseFailure ? this.stable : state;
  }

  #with(chosen: readonly Candidate[]): Snapshot<T> | ParseFailure {
    const name = chosen.map((candidate) => candidate.key).join("\0");
    const state = this.#cache.get(name) ?? this.#build(chosen);
    if (this.#cache.size < CACHE_SIZE_MAX) this.#cache.set(name, state);
    return state;
  }

  #build(chosen: readonly Candidate[]): Snapshot<T> | ParseFailure {
    // Spreading is faster, but each frozen result leaves garbage that only a full collection frees.
    const isFrequent = this.#sharesValues && this.#cache.size >= CACHE_SIZE_MAX;
    const values = isFrequent ? { ...this.#values } : valuesOf(this.#items);
    for (const { key, value } of chosen) values[key] = value;
    const result = this.#parse(Object.freeze(values), chosen.length > 1);
    if (result instanceof ParseFailure) return result;
    const variant = variants(this.#items, chosen, this.#metadata.source);
    return Object.freeze({ value: result.value, values, ...this.#metadata, variant });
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

/** Describes a rejected candidate. The cluster identifies the rollout by the prefix. */
function rolloutProblem({ key, value }: Candidate, { issues }: ParseFailure): string {
  return `${PREFIX}${key}: ${problemOf(issues, {}, { [key]: value })}`;
}

function valuesOf(items: ReadonlyMap<string, Item>): Record<string, Json> {
  return Object.fromEntries([...items].map(([key, item]) => [key, item.value]));
}

function variants(items: ReadonlyMap<string, Item>, chosen: readonly Candidate[], source: string): Snapshot["variant"] {
  return (key) => {
    if (source === "fallback") return items.has(key) ? source : undefined;
    const candidate = chosen.find((each) => each.key === key);
    const item = candidate ? { layer: candidate.layer, env: "rollout", version: candidate.id } : items.get(key);
    return item?.version ? `${item.layer && `${item.layer}:`}${item.env}@${item.version}` : undefined;
  };
}
